// Recipes of etcd's own Go client, on any cluster that speaks its protocol,
// while the caller kills and restarts members: recipes SECONDS ENDPOINT...
//
// Watches miss nothing and repeat nothing, a mutex guards a counter, elections
// have one leader at a time, transactional memory keeps a sum, leases live while
// they are renewed and end when they are not. Prints a line for each and fails
// if one does not hold.
package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"
	"go.uber.org/zap"
)

// Seconds that the leases of sessions live.
const ttl = 5

var endpoints []string

func connect() *clientv3.Client {
	client, err := clientv3.New(clientv3.Config{Endpoints: endpoints, DialTimeout: 3 * time.Second, Logger: zap.NewNop()})
	if err != nil {
		panic(err)
	}
	return client
}

// short bounds one call, so that a member that was killed delays nothing for long.
func short(ctx context.Context) (context.Context, context.CancelFunc) {
	return context.WithTimeout(ctx, 3*time.Second)
}

// A recipe works until `until`, and has a while after that to finish.
type recipe func(ctx context.Context, until time.Time) (string, error)

// goesOn is true until the time is up, and on a slow machine until something was done.
func goesOn(ctx context.Context, until time.Time, done ...*atomic.Int64) bool {
	none := func(count *atomic.Int64) bool { return count.Load() == 0 }
	return ctx.Err() == nil && (time.Now().Before(until) || slices.ContainsFunc(done, none))
}

func main() {
	seconds, err := strconv.Atoi(os.Args[1])
	if err != nil {
		panic(err)
	}
	endpoints = os.Args[2:]
	until := time.Now().Add(time.Duration(seconds) * time.Second)
	ctx, cancel := context.WithDeadline(context.Background(), until.Add(40*time.Second))
	defer cancel()
	recipes := map[string]recipe{"watch": watch, "mutex": mutex, "election": election, "stm": stm, "lease": lease}
	var failed atomic.Bool
	var all sync.WaitGroup
	for name, run := range recipes {
		all.Add(1)
		go func() {
			defer all.Done()
			said, err := run(ctx, until)
			if err != nil {
				failed.Store(true)
				fmt.Printf("FAILED %s: %v\n", name, err)
				return
			}
			fmt.Printf("ok %s: %s\n", name, said)
		}()
	}
	all.Wait()
	if failed.Load() {
		os.Exit(1)
	}
}

// watch: a writer numbers its puts; the watcher must see what is in the history, once and in order.
func watch(ctx context.Context, until time.Time) (string, error) {
	client := connect()
	defer client.Close()
	now, err := client.Get(ctx, "w/")
	if err != nil {
		return "", err
	}
	watching, stop := context.WithCancel(ctx)
	defer stop()
	events := client.Watch(watching, "w/", clientv3.WithPrefix(), clientv3.WithRev(now.Header.Revision+1), clientv3.WithProgressNotify())
	var last atomic.Int64
	written := make(chan error, 1)
	go func() {
		writer := connect()
		defer writer.Close()
		for number := 0; time.Now().Before(until); number++ {
			limited, done := short(ctx)
			put, err := writer.Put(limited, fmt.Sprintf("w/%d", number%7), strconv.Itoa(number))
			done()
			if err == nil {
				last.Store(put.Header.Revision)
			}
			time.Sleep(2 * time.Millisecond)
		}
		// What was in doubt is decided by now.
		end, err := writer.Put(ctx, "w/end", "end")
		if err == nil {
			last.Store(end.Header.Revision)
		}
		written <- err
	}()
	var seen []int64
	progress := false
	for reply := range events {
		if err := reply.Err(); err != nil {
			return "", fmt.Errorf("the watch ended after %d events: %w", len(seen), err)
		}
		if reply.IsProgressNotify() {
			progress = true
			if len(seen) > 0 && reply.Header.Revision < seen[len(seen)-1] {
				return "", fmt.Errorf("progress at %d after an event of %d", reply.Header.Revision, seen[len(seen)-1])
			}
			break
		}
		ended := false
		for _, event := range reply.Events {
			if len(seen) > 0 && event.Kv.ModRevision <= seen[len(seen)-1] {
				return "", fmt.Errorf("event of %d after %d", event.Kv.ModRevision, seen[len(seen)-1])
			}
			seen = append(seen, event.Kv.ModRevision)
			ended = ended || string(event.Kv.Key) == "w/end"
		}
		if ended {
			if err := <-written; err != nil {
				return "", err
			}
			if err := client.RequestProgress(watching); err != nil {
				return "", err
			}
		}
	}
	if !progress {
		return "", errors.New("no progress was told at the end")
	}
	// The history is the judge: every revision of these keys, read at each revision that was seen.
	for at, revision := range seen {
		if at%50 != 0 && at != len(seen)-1 {
			continue
		}
		there, err := client.Get(ctx, "w/", clientv3.WithPrefix(), clientv3.WithRev(revision))
		if err != nil {
			return "", err
		}
		versions := int64(0)
		for _, kv := range there.Kvs {
			versions += kv.Version
		}
		if versions != int64(at+1) {
			return "", fmt.Errorf("%d changes up to revision %d, %d events", versions, revision, at+1)
		}
	}
	return fmt.Sprintf("%d events, each once and in order, through revision %d", len(seen), last.Load()), nil
}

// mutex: four holders raise a counter by what they read, guarded by the lock's key.
func mutex(ctx context.Context, until time.Time) (string, error) {
	var raised, doubtful, lost atomic.Int64
	var holders sync.WaitGroup
	for range 4 {
		holders.Add(1)
		go func() {
			defer holders.Done()
			client := connect()
			defer client.Close()
			for goesOn(ctx, until, &raised) {
				session, err := concurrency.NewSession(client, concurrency.WithTTL(ttl), concurrency.WithContext(ctx))
				if err != nil {
					time.Sleep(50 * time.Millisecond)
					continue
				}
				lock := concurrency.NewMutex(session, "counter-lock")
				for goesOn(ctx, until, &raised) {
					waiting, done := context.WithTimeout(ctx, 20*time.Second)
					err := lock.Lock(waiting)
					done()
					if err != nil {
						lost.Add(1)
						break
					}
					raise(ctx, client, lock, &raised, &doubtful)
					limited, done := short(ctx)
					err = lock.Unlock(limited)
					done()
					if err != nil {
						break
					}
				}
				session.Close()
			}
		}()
	}
	holders.Wait()
	client := connect()
	defer client.Close()
	counter, err := client.Get(ctx, "counter")
	if err != nil {
		return "", err
	}
	value := int64(0)
	if len(counter.Kvs) > 0 {
		value, _ = strconv.ParseInt(string(counter.Kvs[0].Value), 10, 64)
	}
	said := fmt.Sprintf("counter %d after %d raises and %d in doubt, %d locks not had", value, raised.Load(), doubtful.Load(), lost.Load())
	if value < raised.Load() || value > raised.Load()+doubtful.Load() || raised.Load() == 0 {
		return "", errors.New(said)
	}
	return said, nil
}

func raise(ctx context.Context, client *clientv3.Client, lock *concurrency.Mutex, raised, doubtful *atomic.Int64) {
	limited, done := short(ctx)
	defer done()
	before, err := client.Get(limited, "counter")
	if err != nil {
		return
	}
	value := 0
	if len(before.Kvs) > 0 {
		value, _ = strconv.Atoi(string(before.Kvs[0].Value))
	}
	reply, err := client.Txn(limited).If(lock.IsOwner()).Then(clientv3.OpPut("counter", strconv.Itoa(value+1))).Commit()
	switch {
	case err != nil:
		doubtful.Add(1)
	case reply.Succeeded:
		raised.Add(1)
	}
}

// election: three candidates take turns; leaders follow each other with rising revisions.
func election(ctx context.Context, until time.Time) (string, error) {
	var mutex sync.Mutex
	var leaders []int64
	var led, observed atomic.Int64
	var wrong error
	var candidates sync.WaitGroup
	for number := range 3 {
		candidates.Add(1)
		go func() {
			defer candidates.Done()
			client := connect()
			defer client.Close()
			for goesOn(ctx, until, &led, &observed) {
				session, err := concurrency.NewSession(client, concurrency.WithTTL(ttl), concurrency.WithContext(ctx))
				if err != nil {
					time.Sleep(50 * time.Millisecond)
					continue
				}
				seat := concurrency.NewElection(session, "seat")
				waiting, done := context.WithTimeout(ctx, 20*time.Second)
				err = seat.Campaign(waiting, strconv.Itoa(number))
				done()
				if err == nil {
					limited, done := short(ctx)
					leader, err := seat.Leader(limited)
					done()
					mutex.Lock()
					if err == nil && string(leader.Kvs[0].Key) == seat.Key() {
						if len(leaders) > 0 && seat.Rev() <= leaders[len(leaders)-1] {
							wrong = fmt.Errorf("leader of revision %d after %d", seat.Rev(), leaders[len(leaders)-1])
						}
						leaders = append(leaders, seat.Rev())
						led.Add(1)
					}
					mutex.Unlock()
					limited, done = short(ctx)
					_ = seat.Proclaim(limited, "still "+strconv.Itoa(number))
					_ = seat.Resign(limited)
					done()
				}
				session.Close()
			}
		}()
	}
	client := connect()
	defer client.Close()
	session, err := concurrency.NewSession(client, concurrency.WithTTL(60), concurrency.WithContext(ctx))
	if err != nil {
		return "", err
	}
	watching, stop := context.WithCancel(ctx)
	seen := make(chan struct{})
	go func() {
		defer close(seen)
		for range concurrency.NewElection(session, "seat").Observe(watching) {
			observed.Add(1)
		}
	}()
	candidates.Wait()
	stop()
	<-seen
	said := fmt.Sprintf("%d leaders one after the other, %d values observed", len(leaders), observed.Load())
	if wrong == nil && (len(leaders) == 0 || observed.Load() == 0) {
		wrong = errors.New(said)
	}
	return said, wrong
}

// stm: transfers between accounts keep their sum.
func stm(ctx context.Context, until time.Time) (string, error) {
	client := connect()
	defer client.Close()
	const accounts, each = 5, 100
	name := func(number int) string { return fmt.Sprintf("account/%d", number) }
	for number := range accounts {
		if _, err := client.Put(ctx, name(number), strconv.Itoa(each)); err != nil {
			return "", err
		}
	}
	var done atomic.Int64
	var tellers sync.WaitGroup
	for teller := range 3 {
		tellers.Add(1)
		go func() {
			defer tellers.Done()
			for turn := teller; goesOn(ctx, until, &done); turn++ {
				from, to := name(turn%accounts), name((turn*3+1)%accounts)
				limited, cancel := short(ctx)
				_, err := concurrency.NewSTM(client, func(memory concurrency.STM) error {
					if from == to {
						return nil
					}
					less, _ := strconv.Atoi(memory.Get(from))
					more, _ := strconv.Atoi(memory.Get(to))
					memory.Put(from, strconv.Itoa(less-1))
					memory.Put(to, strconv.Itoa(more+1))
					return nil
				}, concurrency.WithAbortContext(limited))
				cancel()
				if err == nil {
					done.Add(1)
				}
			}
		}()
	}
	tellers.Wait()
	all, err := client.Get(ctx, "account/", clientv3.WithPrefix())
	if err != nil {
		return "", err
	}
	sum := 0
	for _, kv := range all.Kvs {
		value, _ := strconv.Atoi(string(kv.Value))
		sum += value
	}
	if sum != accounts*each || done.Load() == 0 {
		return "", fmt.Errorf("the sum is %d after %d transfers", sum, done.Load())
	}
	return fmt.Sprintf("%d transfers, the sum is kept", done.Load()), nil
}

// lease: one that is renewed outlives its time many times over, one that is not ends with its key.
func lease(ctx context.Context, until time.Time) (string, error) {
	client := connect()
	defer client.Close()
	// A client gives up a lease that was not answered for within its time, which a new leader may take.
	kept, err := client.Grant(ctx, 2*ttl)
	if err != nil {
		return "", err
	}
	if _, err = client.Put(ctx, "lease/kept", "", clientv3.WithLease(kept.ID)); err != nil {
		return "", err
	}
	left, err := client.Grant(ctx, 3)
	if err != nil {
		return "", err
	}
	put, err := client.Put(ctx, "lease/left", "", clientv3.WithLease(left.ID))
	if err != nil {
		return "", err
	}
	renewals, err := client.KeepAlive(ctx, kept.ID)
	if err != nil {
		return "", err
	}
	ends := client.Watch(ctx, "lease/left", clientv3.WithRev(put.Header.Revision+1))
	count := 0
	deadline := time.After(time.Until(until))
	ended := false
	for going := true; going || !ended; {
		select {
		case renewal := <-renewals:
			if renewal == nil {
				return "", fmt.Errorf("a renewed lease ended after %d renewals", count)
			}
			count++
		case reply := <-ends:
			if err := reply.Err(); err != nil {
				return "", err
			}
			for _, event := range reply.Events {
				ended = ended || event.Type == clientv3.EventTypeDelete
			}
		case <-deadline:
			going = false
		}
	}
	there, err := client.Get(ctx, "lease/", clientv3.WithPrefix())
	if err != nil {
		return "", err
	}
	if !ended || len(there.Kvs) != 1 || string(there.Kvs[0].Key) != "lease/kept" {
		return "", fmt.Errorf("ended: %v, keys: %v", ended, there.Kvs)
	}
	return fmt.Sprintf("%d renewals, the other one ended", count), nil
}
