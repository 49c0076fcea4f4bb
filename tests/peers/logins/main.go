// What a user of etcd's Go client sees over TLS whose token ends while it is at work: logins ENDPOINTS CA CERT KEY.
// The server's tokens live for a second or two; the client gets a new one by itself.
package main

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"os"
	"strings"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
)

const tokenLife = 2 * time.Second

func must[T any](value T, err error) T {
	if err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
	return value
}

func main() {
	ctx, cancel := context.WithTimeout(context.Background(), 30*time.Second)
	defer cancel()
	authorities := x509.NewCertPool()
	authorities.AppendCertsFromPEM(must(os.ReadFile(os.Args[2])))
	shown := []tls.Certificate{must(tls.LoadX509KeyPair(os.Args[3], os.Args[4]))}
	open := func(user, password string) (*clientv3.Client, error) {
		return clientv3.New(clientv3.Config{
			Endpoints: strings.Split(os.Args[1], ","), Username: user, Password: password,
			DialTimeout: 5 * time.Second, TLS: &tls.Config{RootCAs: authorities, Certificates: shown},
		})
	}

	nobody := must(open("", ""))
	must(nobody.UserAdd(ctx, "root", "r"))
	must(nobody.UserGrantRole(ctx, "root", "root"))
	must(nobody.UserAdd(ctx, "u", "p"))
	must(nobody.RoleAdd(ctx, "r"))
	must(nobody.RoleGrantPermission(ctx, "r", "a", "b", clientv3.PermissionType(clientv3.PermReadWrite)))
	must(nobody.UserGrantRole(ctx, "u", "r"))
	must(nobody.AuthEnable(ctx))
	_, err := open("u", "wrong")
	fmt.Println("a wrong password:", err)

	user := must(open("u", "p"))
	must(user.Put(ctx, "a1", "x"))
	_, err = user.Put(ctx, "b1", "x")
	fmt.Println("not granted:", err)
	events := user.Watch(ctx, "a", clientv3.WithRange("b"))
	time.Sleep(2 * tokenLife)
	must(user.Put(ctx, "a2", "y"))
	found := must(user.Get(ctx, "a", clientv3.WithRange("b")))
	seen := <-events
	must(seen, seen.Err())
	fmt.Println("after the token ended:", len(found.Kvs), "keys, watched", string(seen.Events[0].Kv.Key))
}
