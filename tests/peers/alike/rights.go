package main

import (
	"context"
	"fmt"
	"math/rand"
	"sort"
	"strings"
	"time"

	"go.etcd.io/etcd/api/v3/authpb"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	elect "go.etcd.io/etcd/server/v3/etcdserver/api/v3election/v3electionpb"
	lock "go.etcd.io/etcd/server/v3/etcdserver/api/v3lock/v3lockpb"
	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"
)

// Users, roles and rights: what each kind of caller is told by each call, then random requests by several users
// while their rights change.
type rights struct {
	*session
	auth    pb.AuthClient
	cluster pb.ClusterClient
	tokens  map[string]string
}

func newRights(s *session, conn *grpc.ClientConn) *rights {
	return &rights{session: s, auth: pb.NewAuthClient(conn), cluster: pb.NewClusterClient(conn), tokens: map[string]string{}}
}

func as(ctx context.Context, token string) context.Context {
	if token == "" {
		return ctx
	}
	return metadata.NewOutgoingContext(ctx, metadata.Pairs("token", token))
}

// A reply without what differs between servers, or the error.
func told(got proto.Message, err error) string {
	if err != nil {
		known, _ := status.FromError(err)
		return fmt.Sprintf("%d %s", known.Code(), known.Message())
	}
	if with, is := got.(interface{ GetHeader() *pb.ResponseHeader }); is && with.GetHeader() != nil {
		header := with.GetHeader()
		plainMembers(got, header.MemberId)
		header.ClusterId, header.MemberId, header.RaftTerm = 0, 0, 0
	}
	return fmt.Sprintf("%T {%v}", got, got)
}

type call struct {
	name string
	ask  func(context.Context) (proto.Message, error)
}

func plainly[Q any, A proto.Message](name string, method func(context.Context, Q, ...grpc.CallOption) (A, error), request Q) call {
	return call{name, func(ctx context.Context) (proto.Message, error) {
		got, err := method(ctx, request)
		return got, err
	}}
}

// Only whether it is answered.
func barely[Q any, A any](name string, method func(context.Context, Q, ...grpc.CallOption) (A, error), request Q) call {
	return call{name, func(ctx context.Context) (proto.Message, error) {
		_, err := method(ctx, request)
		return &pb.AuthEnableRequest{}, err
	}}
}

func (r *rights) watched(create *pb.WatchCreateRequest) call {
	return call{fmt.Sprintf("watch {%v}", create), func(ctx context.Context) (proto.Message, error) {
		ctx, stop := context.WithCancel(ctx)
		defer stop()
		stream, err := r.watch.Watch(ctx)
		if err != nil {
			return nil, err
		}
		if err := stream.Send(&pb.WatchRequest{RequestUnion: &pb.WatchRequest_CreateRequest{CreateRequest: create}}); err != nil {
			return nil, err
		}
		return stream.Recv()
	}}
}

func (r *rights) renewed(id int64) call {
	return call{fmt.Sprint("keepalive ", id), func(ctx context.Context) (proto.Message, error) {
		ctx, stop := context.WithCancel(ctx)
		defer stop()
		stream, err := r.lease.LeaseKeepAlive(ctx)
		if err != nil {
			return nil, err
		}
		if err := stream.Send(&pb.LeaseKeepAliveRequest{ID: id}); err != nil {
			return nil, err
		}
		return stream.Recv()
	}}
}

func (r *rights) lived(id int64, keys bool) call {
	return call{fmt.Sprint("time to live ", id, " ", keys), func(ctx context.Context) (proto.Message, error) {
		got, err := r.lease.LeaseTimeToLive(ctx, &pb.LeaseTimeToLiveRequest{ID: id, Keys: keys})
		if err == nil {
			got.TTL = min(got.TTL, 1)
			sort.Slice(got.Keys, func(a, b int) bool { return string(got.Keys[a]) < string(got.Keys[b]) })
		}
		return got, err
	}}
}

func (r *rights) streamed(read *pb.RangeRequest) call {
	return call{fmt.Sprintf("range stream {%v}", read), func(ctx context.Context) (proto.Message, error) {
		stream, err := r.kv.RangeStream(ctx, read)
		if err != nil {
			return nil, err
		}
		got, err := stream.Recv()
		if err != nil {
			return nil, err
		}
		return got.RangeResponse, nil
	}}
}

func (r *rights) saved() call {
	return call{"snapshot", func(ctx context.Context) (proto.Message, error) {
		ctx, stop := context.WithCancel(ctx)
		defer stop()
		stream, err := r.maintenance.Snapshot(ctx, &pb.SnapshotRequest{})
		if err == nil {
			_, err = stream.Recv()
		}
		return &pb.AuthEnableRequest{}, err
	}}
}

func k(key string) []byte { return []byte(key) }

func get(key, end string) *pb.RequestOp {
	return &pb.RequestOp{Request: &pb.RequestOp_RequestRange{RequestRange: &pb.RangeRequest{Key: k(key), RangeEnd: k(end)}}}
}

func put(request *pb.PutRequest) *pb.RequestOp {
	return &pb.RequestOp{Request: &pb.RequestOp_RequestPut{RequestPut: request}}
}

func drop(request *pb.DeleteRangeRequest) *pb.RequestOp {
	return &pb.RequestOp{Request: &pb.RequestOp_RequestDeleteRange{RequestDeleteRange: request}}
}

func within(txn *pb.TxnRequest) *pb.RequestOp {
	return &pb.RequestOp{Request: &pb.RequestOp_RequestTxn{RequestTxn: txn}}
}

// Harmless, or refused for another reason after the rights were looked at.
func (r *rights) calls() []call {
	ranges := [][2]string{{"b", ""}, {"b", "c"}, {"a", "d"}, {"a", "e"}, {"d", ""}, {"x", ""}, {"b", "\x00"}, {"\x00", "\x00"}, {"c", "b"}, {"x", "w"}, {"w", "w"}, {"b", "b"}, {"d", "b"}, {"e", "b"}, {"zz", "zzz"}, {"zz", "\x00"}, {"zy", "\x00"}, {"ro", "rp"}, {"ro", "ro\x00"}}
	calls := []call{plainly("leases", r.lease.LeaseLeases, &pb.LeaseLeasesRequest{})}
	for _, id := range []int64{10, 11, 12, 13, 14, 99} {
		calls = append(calls, r.renewed(id), r.lived(id, false), r.lived(id, true))
	}
	for _, span := range ranges {
		read := &pb.RangeRequest{Key: k(span[0]), RangeEnd: k(span[1]), CountOnly: true}
		calls = append(calls, plainly(fmt.Sprintf("range {%v}", read), r.kv.Range, read))
		local := &pb.RangeRequest{Key: k(span[0]), RangeEnd: k(span[1]), CountOnly: true, Serializable: true}
		calls = append(calls, plainly(fmt.Sprintf("range {%v}", local), r.kv.Range, local))
		calls = append(calls, r.watched(&pb.WatchCreateRequest{Key: k(span[0]), RangeEnd: k(span[1])}))
		erase := &pb.DeleteRangeRequest{Key: k(span[0] + "none"), RangeEnd: k(span[1])}
		if span[1] == "" {
			calls = append(calls, plainly(fmt.Sprintf("delete {%v}", erase), r.kv.DeleteRange, erase))
		}
	}
	calls = append(calls, r.watched(&pb.WatchCreateRequest{}), r.watched(&pb.WatchCreateRequest{Key: k("x"), StartRevision: -1}), r.streamed(&pb.RangeRequest{Key: k("b")}), r.streamed(&pb.RangeRequest{Key: k("x")}))
	puts := []*pb.PutRequest{{Key: k("b")}, {Key: k("x")}, {Key: k("ro")}, {Key: k("wo")}, {Key: k("wo"), PrevKv: true}, {Key: k("b"), PrevKv: true}, {Key: k("b"), Lease: 10}, {Key: k("b"), Lease: 12}, {Key: k("b"), Lease: 13}, {Key: k("b"), Lease: 99}, {Key: k("x"), Lease: 99}, {Key: k("wo"), IgnoreValue: true}, {}, {Key: k("x"), IgnoreValue: true, Value: k("v")}}
	for _, request := range puts {
		calls = append(calls, plainly(fmt.Sprintf("put {%v}", request), r.kv.Put, request))
	}
	erases := []*pb.DeleteRangeRequest{{Key: k("bb")}, {Key: k("x")}, {Key: k("wo"), PrevKv: true}, {Key: k("bb"), RangeEnd: k("bc"), PrevKv: true}, {Key: k("d"), RangeEnd: k("y")}, {Key: k("b"), RangeEnd: k("\x00")}, {Key: k("c"), RangeEnd: k("b")}, {Key: k("ro")}}
	for _, request := range erases {
		calls = append(calls, plainly(fmt.Sprintf("delete {%v}", request), r.kv.DeleteRange, request))
	}
	never := []*pb.Compare{{Key: k("b"), Target: pb.Compare_VERSION, TargetUnion: &pb.Compare_Version{Version: -1}}}
	txns := []*pb.TxnRequest{
		{},
		{Success: []*pb.RequestOp{within(&pb.TxnRequest{})}},
		{Compare: never},
		{Compare: []*pb.Compare{{Key: k("x")}}},
		{Compare: []*pb.Compare{{Key: k("b"), RangeEnd: k("y")}}},
		{Success: []*pb.RequestOp{get("b", "")}},
		{Success: []*pb.RequestOp{get("b", "")}, Failure: []*pb.RequestOp{get("x", "")}},
		{Compare: never, Success: []*pb.RequestOp{get("x", "")}, Failure: []*pb.RequestOp{get("b", "")}},
		{Compare: never, Success: []*pb.RequestOp{put(&pb.PutRequest{Key: k("x")})}, Failure: []*pb.RequestOp{get("b", "")}},
		{Failure: []*pb.RequestOp{put(&pb.PutRequest{Key: k("x")})}},
		{Success: []*pb.RequestOp{within(&pb.TxnRequest{Failure: []*pb.RequestOp{put(&pb.PutRequest{Key: k("x")})}})}},
		{Success: []*pb.RequestOp{within(&pb.TxnRequest{Success: []*pb.RequestOp{get("b", "")}})}},
		{Success: []*pb.RequestOp{within(&pb.TxnRequest{Compare: []*pb.Compare{{Key: k("x")}}})}},
		{Failure: []*pb.RequestOp{put(&pb.PutRequest{Key: k("wo"), PrevKv: true})}},
		{Failure: []*pb.RequestOp{put(&pb.PutRequest{Key: k("b"), Lease: 12})}},
		{Failure: []*pb.RequestOp{drop(&pb.DeleteRangeRequest{Key: k("wo"), PrevKv: true})}},
		{Failure: []*pb.RequestOp{drop(&pb.DeleteRangeRequest{Key: k("wo")})}},
		{Failure: []*pb.RequestOp{drop(&pb.DeleteRangeRequest{Key: k("b"), RangeEnd: k("y")})}},
		{Success: []*pb.RequestOp{put(&pb.PutRequest{Key: k("b")}), put(&pb.PutRequest{Key: k("b")})}},
		{Success: []*pb.RequestOp{{}}},
	}
	for _, request := range txns {
		calls = append(calls, plainly(fmt.Sprintf("txn {%v}", request), r.kv.Txn, request))
	}
	role := func(name string) call {
		return plainly("role get "+name, r.auth.RoleGet, &pb.AuthRoleGetRequest{Role: name})
	}
	user := func(name string) call {
		return plainly("user get "+name, r.auth.UserGet, &pb.AuthUserGetRequest{Name: name})
	}
	for _, id := range []int64{10, 11, 12, 13, 14} {
		calls = append(calls, plainly(fmt.Sprint("revoke ", id), r.lease.LeaseRevoke, &pb.LeaseRevokeRequest{ID: id}))
	}
	return append(calls,
		plainly("grant", r.lease.LeaseGrant, &pb.LeaseGrantRequest{ID: 10, TTL: 100}),
		plainly("revoke none", r.lease.LeaseRevoke, &pb.LeaseRevokeRequest{ID: 99}),
		plainly("compact", r.kv.Compact, &pb.CompactionRequest{Revision: 1 << 40}),
		plainly("member list", r.cluster.MemberList, &pb.MemberListRequest{}),
		plainly("member list, linearizable", r.cluster.MemberList, &pb.MemberListRequest{Linearizable: true}),
		plainly("member add", r.cluster.MemberAdd, &pb.MemberAddRequest{PeerURLs: []string{"bad"}}),
		plainly("member remove", r.cluster.MemberRemove, &pb.MemberRemoveRequest{ID: 1}),
		plainly("member update", r.cluster.MemberUpdate, &pb.MemberUpdateRequest{ID: 1, PeerURLs: []string{"http://127.0.0.1:1"}}),
		plainly("member promote", r.cluster.MemberPromote, &pb.MemberPromoteRequest{ID: 1}),
		barely("status", r.maintenance.Status, &pb.StatusRequest{}),
		plainly("alarms", r.maintenance.Alarm, &pb.AlarmRequest{}),
		plainly("alarm on", r.maintenance.Alarm, &pb.AlarmRequest{Action: pb.AlarmRequest_ACTIVATE}),
		plainly("alarm off", r.maintenance.Alarm, &pb.AlarmRequest{Action: pb.AlarmRequest_DEACTIVATE, Alarm: pb.AlarmType_CORRUPT}),
		barely("defragment", r.maintenance.Defragment, &pb.DefragmentRequest{}),
		barely("hash", r.maintenance.Hash, &pb.HashRequest{}),
		barely("hash kv", r.maintenance.HashKV, &pb.HashKVRequest{}),
		r.saved(),
		barely("move leader", r.maintenance.MoveLeader, &pb.MoveLeaderRequest{TargetID: 1}),
		plainly("auth status", r.auth.AuthStatus, &pb.AuthStatusRequest{}),
		plainly("auth enable", r.auth.AuthEnable, &pb.AuthEnableRequest{}),
		user("u"), user("v"), user("none"), user("root"), user(""),
		role("some"), role("other"), role("none"), role("root"), role(""),
		plainly("user list", r.auth.UserList, &pb.AuthUserListRequest{}),
		plainly("role list", r.auth.RoleList, &pb.AuthRoleListRequest{}),
		plainly("user add u", r.auth.UserAdd, &pb.AuthUserAddRequest{Name: "u", Password: "u"}),
		plainly("user add nobody", r.auth.UserAdd, &pb.AuthUserAddRequest{Password: "u"}),
		plainly("user delete none", r.auth.UserDelete, &pb.AuthUserDeleteRequest{Name: "none"}),
		plainly("user delete root", r.auth.UserDelete, &pb.AuthUserDeleteRequest{Name: "root"}),
		plainly("password of none", r.auth.UserChangePassword, &pb.AuthUserChangePasswordRequest{Name: "none", Password: "u"}),
		plainly("grant none", r.auth.UserGrantRole, &pb.AuthUserGrantRoleRequest{User: "u", Role: "none"}),
		plainly("grant again", r.auth.UserGrantRole, &pb.AuthUserGrantRoleRequest{User: "u", Role: "some"}),
		plainly("revoke other", r.auth.UserRevokeRole, &pb.AuthUserRevokeRoleRequest{Name: "u", Role: "other"}),
		plainly("revoke root", r.auth.UserRevokeRole, &pb.AuthUserRevokeRoleRequest{Name: "root", Role: "root"}),
		plainly("role add some", r.auth.RoleAdd, &pb.AuthRoleAddRequest{Name: "some"}),
		plainly("role add nothing", r.auth.RoleAdd, &pb.AuthRoleAddRequest{}),
		plainly("role delete none", r.auth.RoleDelete, &pb.AuthRoleDeleteRequest{Role: "none"}),
		plainly("role delete root", r.auth.RoleDelete, &pb.AuthRoleDeleteRequest{Role: "root"}),
		plainly("permission nothing", r.auth.RoleGrantPermission, &pb.AuthRoleGrantPermissionRequest{Name: "some"}),
		plainly("permission of none", r.auth.RoleGrantPermission, &pb.AuthRoleGrantPermissionRequest{Name: "none", Perm: &authpb.Permission{Key: k("a")}}),
		plainly("permission without key", r.auth.RoleGrantPermission, &pb.AuthRoleGrantPermissionRequest{Name: "some", Perm: &authpb.Permission{RangeEnd: k("a")}}),
		plainly("permission upside down", r.auth.RoleGrantPermission, &pb.AuthRoleGrantPermissionRequest{Name: "some", Perm: &authpb.Permission{Key: k("b"), RangeEnd: k("a")}}),
		plainly("permission taken", r.auth.RoleRevokePermission, &pb.AuthRoleRevokePermissionRequest{Role: "some", Key: k("zz")}),
		plainly("authenticate", r.auth.Authenticate, &pb.AuthenticateRequest{Name: "u", Password: "wrong"}),
		plainly("authenticate none", r.auth.Authenticate, &pb.AuthenticateRequest{Name: "none", Password: "wrong"}),
		plainly("authenticate nobody", r.auth.Authenticate, &pb.AuthenticateRequest{}),
		plainly("authenticate without password", r.auth.Authenticate, &pb.AuthenticateRequest{Name: "bare", Password: "x"}),
		plainly("authenticate with nothing", r.auth.Authenticate, &pb.AuthenticateRequest{Name: "bare"}),
		plainly("lock", r.locks.Lock, &lock.LockRequest{Name: k("x"), Lease: 10}),
		plainly("unlock", r.locks.Unlock, &lock.UnlockRequest{Key: k("x/none")}),
		plainly("leader", r.elections.Leader, &elect.LeaderRequest{Name: k("x")}),
		plainly("leader in reach", r.elections.Leader, &elect.LeaderRequest{Name: k("b")}),
		plainly("resign", r.elections.Resign, &elect.ResignRequest{Leader: &elect.LeaderKey{Name: k("x"), Key: k("x/1"), Rev: 7, Lease: 10}}),
		plainly("proclaim", r.elections.Proclaim, &elect.ProclaimRequest{Leader: &elect.LeaderKey{Name: k("x"), Key: k("x/1"), Rev: 7, Lease: 10}}),
	)
}

func (r *rights) must(name string, got proto.Message, err error) { r.say(name, told(got, err)) }

func (r *rights) login(name, password string) string {
	got, err := r.auth.Authenticate(r.ctx, &pb.AuthenticateRequest{Name: name, Password: password})
	if err != nil {
		r.say("login "+name, told(got, err))
		return ""
	}
	token := got.Token
	got.Token = "of this form: " + shape(token)
	r.say("login "+name, told(got, nil))
	return token
}

// Letters as they come in simple tokens, or the number of parts of others.
func shape(token string) string {
	if letters, index, is := strings.Cut(token, "."); is && strings.Count(token, ".") == 1 {
		return fmt.Sprint(len(letters), " letters, an index: ", len(index) > 0)
	}
	return fmt.Sprint(strings.Count(token, "."), " dots")
}

func (r *rights) admin(calls ...call) {
	for _, call := range calls {
		got, err := call.ask(as(r.ctx, r.tokens["root"]))
		r.say(call.name, told(got, err))
	}
}

func (r *rights) allow(role string, kind authpb.Permission_Type, key, end string) call {
	permission := &pb.AuthRoleGrantPermissionRequest{Name: role, Perm: &authpb.Permission{PermType: kind, Key: k(key), RangeEnd: k(end)}}
	return plainly(fmt.Sprintf("permit {%v}", permission), r.auth.RoleGrantPermission, permission)
}

func (r *rights) table() {
	add := func(name string) call {
		return plainly("user add "+name, r.auth.UserAdd, &pb.AuthUserAddRequest{Name: name, Password: name})
	}
	give := func(user, role string) call {
		return plainly("give "+user+" "+role, r.auth.UserGrantRole, &pb.AuthUserGrantRoleRequest{User: user, Role: role})
	}
	enable := plainly("enable", r.auth.AuthEnable, &pb.AuthEnableRequest{})
	r.admin(plainly("status", r.auth.AuthStatus, &pb.AuthStatusRequest{}), plainly("authenticate", r.auth.Authenticate, &pb.AuthenticateRequest{Name: "u"}),
		enable, add("root"), enable, give("root", "root"), add("u"), add("v"), add("gone"),
		plainly("user add bare", r.auth.UserAdd, &pb.AuthUserAddRequest{Name: "bare", Options: &authpb.UserAddOptions{NoPassword: true}}),
		plainly("role add some", r.auth.RoleAdd, &pb.AuthRoleAddRequest{Name: "some"}), plainly("role add other", r.auth.RoleAdd, &pb.AuthRoleAddRequest{Name: "other"}),
		give("u", "some"), give("gone", "some"), give("v", "other"),
		r.allow("some", authpb.READWRITE, "a", "c"), r.allow("some", authpb.READWRITE, "c", "d"), r.allow("some", authpb.READ, "ro", ""),
		r.allow("some", authpb.WRITE, "wo", ""), r.allow("some", authpb.READ, "zz", "\x00"), r.allow("other", authpb.READWRITE, "x", "z"))
	for at, keys := range [][]string{{}, {"b1"}, {"x1"}, {"b2", "x2"}, {"ro"}} {
		id := int64(10 + at)
		if _, err := r.lease.LeaseGrant(r.ctx, &pb.LeaseGrantRequest{ID: id, TTL: 10_000 + id}); err != nil {
			panic(err)
		}
		for _, key := range keys {
			if _, err := r.kv.Put(r.ctx, &pb.PutRequest{Key: k(key), Lease: id}); err != nil {
				panic(err)
			}
		}
	}
	r.admin(enable)
	for _, name := range []string{"root", "u", "v", "gone"} {
		r.tokens[name] = r.login(name, name)
	}
	r.admin(plainly("user delete", r.auth.UserDelete, &pb.AuthUserDeleteRequest{Name: "gone"}))
	fresh := r.login("u", "u")
	if r.tokens["root"] = r.login("root", "root"); strings.Count(fresh, ".") == 2 {
		r.tokens["u before"] = r.tokens["u"]
	}
	r.tokens["u"] = fresh
	r.tokens["none"], r.tokens["bad"], r.tokens["odd"] = "", "bad", "abcdefghijklmnop.1"
	names := []string{}
	for name := range r.tokens {
		names = append(names, name)
	}
	// Who may do everything comes last.
	sort.Slice(names, func(a, b int) bool { return names[b] == "root" || names[a] != "root" && names[a] < names[b] })
	for _, call := range r.calls() {
		for _, name := range names {
			// The real one serves a txn without operations to anybody.
			if name == "none" && (call.name == "txn {}" || call.name == "txn {success:{request_txn:{}}}") {
				continue
			}
			ctx, stop := context.WithTimeout(as(r.ctx, r.tokens[name]), 5*time.Second)
			got, err := call.ask(ctx)
			stop()
			r.say(call.name+" by "+name, told(got, err))
		}
	}
}

// A few names, some of which are nobody's.
func (r *rights) someone() string { return fmt.Sprint("n", r.rng.Intn(5)) }

func (r *rights) someRole() string {
	if r.chance(5) {
		return "root"
	}
	return fmt.Sprint("r", r.rng.Intn(5))
}

func (r *rights) administer() call {
	name, role, password := r.someone(), r.someRole(), fmt.Sprint("p", r.rng.Intn(3))
	key, end := r.permission()
	switch n := r.rng.Intn(100); {
	case n < 12:
		add := &pb.AuthUserAddRequest{Name: name, Password: password, Options: &authpb.UserAddOptions{NoPassword: r.chance(10)}}
		return plainly(fmt.Sprint("user add ", name), r.auth.UserAdd, add)
	case n < 16:
		return plainly("user delete "+name, r.auth.UserDelete, &pb.AuthUserDeleteRequest{Name: name})
	case n < 21:
		return plainly("password of "+name, r.auth.UserChangePassword, &pb.AuthUserChangePasswordRequest{Name: name, Password: password})
	case n < 36:
		return plainly("give "+name+" "+role, r.auth.UserGrantRole, &pb.AuthUserGrantRoleRequest{User: name, Role: role})
	case n < 42:
		return plainly("take "+name+" "+role, r.auth.UserRevokeRole, &pb.AuthUserRevokeRoleRequest{Name: name, Role: role})
	case n < 52:
		return plainly("role add "+role, r.auth.RoleAdd, &pb.AuthRoleAddRequest{Name: role})
	case n < 55:
		return plainly("role delete "+role, r.auth.RoleDelete, &pb.AuthRoleDeleteRequest{Role: role})
	case n < 75:
		return r.allow(role, authpb.Permission_Type(r.rng.Intn(3)), key, end)
	case n < 83:
		revoke := &pb.AuthRoleRevokePermissionRequest{Role: role, Key: k(key), RangeEnd: k(end)}
		return plainly(fmt.Sprintf("revoke {%v}", revoke), r.auth.RoleRevokePermission, revoke)
	case n < 87:
		return plainly("user get "+name, r.auth.UserGet, &pb.AuthUserGetRequest{Name: name})
	case n < 92:
		return plainly("role get "+role, r.auth.RoleGet, &pb.AuthRoleGetRequest{Role: role})
	case n < 94:
		return plainly("user list", r.auth.UserList, &pb.AuthUserListRequest{})
	case n < 96:
		return plainly("role list", r.auth.RoleList, &pb.AuthRoleListRequest{})
	case n < 97:
		return plainly("disable", r.auth.AuthDisable, &pb.AuthDisableRequest{})
	default:
		return plainly("enable", r.auth.AuthEnable, &pb.AuthEnableRequest{})
	}
}

func (r *rights) request() call {
	switch n := r.rng.Intn(100); {
	case n < 25:
		request := r.putRequest()
		return plainly(fmt.Sprintf("put {%v}", request), r.kv.Put, request)
	case n < 50:
		request := r.rangeRequest()
		request.Key, request.RangeEnd = r.span()
		return plainly(fmt.Sprintf("range {%v}", request), r.kv.Range, request)
	case n < 60:
		request := r.deleteRequest()
		request.Key, request.RangeEnd = r.span()
		return plainly(fmt.Sprintf("delete {%v}", request), r.kv.DeleteRange, request)
	case n < 75:
		compare := []*pb.Compare{{Key: r.key(), Target: pb.Compare_VERSION, TargetUnion: &pb.Compare_Version{Version: int64(r.rng.Intn(3))}}}
		request := &pb.TxnRequest{Compare: compare, Success: r.ops(depthMax), Failure: r.ops(depthMax)}
		for _, op := range append(request.Success, request.Failure...) {
			if read := op.GetRequestRange(); read != nil {
				read.Key, read.RangeEnd = r.span()
			}
			if drop := op.GetRequestDeleteRange(); drop != nil {
				drop.Key, drop.RangeEnd = r.span()
			}
		}
		return plainly(fmt.Sprintf("txn {%v}", request), r.kv.Txn, request)
	case n < 85:
		key, end := r.span()
		return r.watched(&pb.WatchCreateRequest{Key: key, RangeEnd: end, StartRevision: 1 << 40})
	case n < 88:
		r.given++
		return plainly("grant", r.lease.LeaseGrant, &pb.LeaseGrantRequest{ID: int64(1 + r.rng.Intn(5)), TTL: 1000 + 100*r.given})
	case n < 90:
		request := &pb.LeaseRevokeRequest{ID: int64(1 + r.rng.Intn(5))}
		return plainly(fmt.Sprintf("revoke {%v}", request), r.lease.LeaseRevoke, request)
	case n < 94:
		return r.renewed(int64(1 + r.rng.Intn(5)))
	case n < 98:
		return r.lived(int64(1+r.rng.Intn(5)), true)
	default:
		return plainly("leases", r.lease.LeaseLeases, &pb.LeaseLeasesRequest{})
	}
}

// What no range comes before: of one that ends before it begins the real one says now this and now that.
func (r *rights) span() ([]byte, []byte) {
	for {
		if key, end := r.session.span(); len(end) == 0 || end[0] == 0 || string(key) < string(end) {
			return key, end
		}
	}
}

// One end for each key: where there are two, the real one does not find the permission that it is to replace.
func (r *rights) permission() (string, string) {
	n := r.rng.Intn(9)
	return fmt.Sprint("k", n), []string{"", "l", "\x00", "", fmt.Sprint("k", n+2)}[n%5]
}

// Whoever it is has logged in, if they can.
func (r *rights) by(name string, call call) {
	for range 2 {
		got, err := call.ask(as(r.ctx, r.tokens[name]))
		outcome := told(got, err)
		r.say(call.name+" by "+name, outcome)
		if !strings.Contains(outcome, "invalid auth token") && !strings.Contains(outcome, "user name is empty") || name == "" {
			return
		}
		r.tokens[name] = ""
		for password := range 3 {
			if r.tokens[name] = r.login(name, fmt.Sprint("p", password)); r.tokens[name] != "" {
				break
			}
		}
	}
}

func (r *rights) wander(steps int) {
	for _, password := range []string{"p0", "root"} {
		change := &pb.AuthUserChangePasswordRequest{Name: "root", Password: password}
		r.admin(plainly("password of root", r.auth.UserChangePassword, change))
		r.tokens["root"] = r.login("root", password)
	}
	change := &pb.AuthUserChangePasswordRequest{Name: "root", Password: "p0"}
	r.admin(plainly("password of root", r.auth.UserChangePassword, change))
	r.roam(0, steps)
}

// Short ones, each with a seed of its own.
func (r *rights) sequences(first, count int64, steps int) {
	r.admin(plainly("user add", r.auth.UserAdd, &pb.AuthUserAddRequest{Name: "root", Password: "p0"}))
	for seed := first; seed < first+count; seed++ {
		r.rng = rand.New(rand.NewSource(seed))
		r.roam(int(seed)*100, steps)
	}
}

// Begins with auth on and new users, each with a new role that allows something.
func (r *rights) roam(first, steps int) {
	r.step = first
	r.by("root", plainly("give root", r.auth.UserGrantRole, &pb.AuthUserGrantRoleRequest{User: "root", Role: "root"}))
	for n := range 5 {
		name, role := fmt.Sprint("n", n), fmt.Sprint("r", n)
		key, end := r.permission()
		r.admin(plainly("user delete", r.auth.UserDelete, &pb.AuthUserDeleteRequest{Name: name}),
			plainly("role delete", r.auth.RoleDelete, &pb.AuthRoleDeleteRequest{Role: role}),
			plainly("user add", r.auth.UserAdd, &pb.AuthUserAddRequest{Name: name, Password: "p0"}),
			plainly("role add", r.auth.RoleAdd, &pb.AuthRoleAddRequest{Name: role}),
			r.allow(role, authpb.READWRITE, key, end),
			plainly("give", r.auth.UserGrantRole, &pb.AuthUserGrantRoleRequest{User: name, Role: role}))
	}
	r.admin(plainly("enable", r.auth.AuthEnable, &pb.AuthEnableRequest{}))
	for ; r.step < first+steps; r.step++ {
		switch n := r.rng.Intn(100); {
		case n < 30:
			r.by("root", r.administer())
		case n < 38:
			r.by(r.someone(), r.administer())
		case n < 41:
			r.by("", r.request())
		default:
			r.by(r.someone(), r.request())
		}
	}
	for role := range 5 {
		r.by("root", plainly("role get", r.auth.RoleGet, &pb.AuthRoleGetRequest{Role: fmt.Sprint("r", role)}))
	}
	r.by("root", plainly("status", r.auth.AuthStatus, &pb.AuthStatusRequest{}))
}
