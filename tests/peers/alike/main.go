// Sends random watches, leases, puts, txns and deletes to one server, one after the other, and prints every
// answer and every event; then the same as several users whose rights change: alike SEED STEPS ENDPOINT. Or, with
// SEQUENCES behind that, so many of STEPS each, every one with a seed of its own and from an empty store. ci/alike runs
// it on Quorate and on the real etcd, both new, and compares the lines. What time or chance decides (ids of members, terms, how events are put together in
// replies, seconds that a lease has left) is left out.
package main

import (
	"context"
	"fmt"
	"math/rand"
	"os"
	"sort"
	"strconv"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	elect "go.etcd.io/etcd/server/v3/etcdserver/api/v3election/v3electionpb"
	lock "go.etcd.io/etcd/server/v3/etcdserver/api/v3lock/v3lockpb"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"
)

const (
	watchersMax = 24
	patience    = 20 * time.Second
	// Between two questions for progress: none is answered before history was read.
	askAgain = 20 * time.Millisecond
	// Two rounds of progress replies, as the servers are started; and how late they may be.
	rounds = 500 * time.Millisecond
	late   = 10 * rounds
)

type session struct {
	rng         *rand.Rand
	kv          pb.KVClient
	lease       pb.LeaseClient
	watch       pb.WatchClient
	maintenance pb.MaintenanceClient
	claims
	ctx    context.Context
	step   int
	now    int64
	packed int64
	leases []int64
	given  int64
	values int
	// In the order of their beginning.
	watchers []*watcher
	begun    int
}

type watcher struct {
	name    string
	request *pb.WatchCreateRequest
	stream  pb.Watch_WatchClient
	replies chan *pb.WatchResponse
	end     error
	stop    context.CancelFunc
	start   int64
	// The newest revision of a reply for progress that was asked for, and of one that was not.
	progress, notified int64
	over               bool
}

func (s *session) say(what string, outcome any) {
	fmt.Printf("%04d %s\t%v\n", s.step, what, outcome)
}

// Notes the revision of a header, and leaves out what differs between clusters.
func (s *session) plain(header *pb.ResponseHeader) {
	if header == nil {
		return
	}
	s.now = max(s.now, header.Revision)
	header.ClusterId, header.MemberId, header.RaftTerm = 0, 0, 0
}

type reply interface {
	proto.Message
	GetHeader() *pb.ResponseHeader
}

func answer[T reply](s *session, what string, request proto.Message, got T, err error) bool {
	if err != nil {
		known, _ := status.FromError(err)
		s.say(fmt.Sprintf("%s {%v}", what, request), fmt.Sprintf("%d %s", known.Code(), known.Message()))
		return false
	}
	s.plain(got.GetHeader())
	s.say(fmt.Sprintf("%s {%v}", what, request), got)
	return true
}

func (s *session) chance(percent int) bool { return s.rng.Intn(100) < percent }

func (s *session) key() []byte { return fmt.Appendf(nil, "k%d", s.rng.Intn(9)) }

// One key, a range, a prefix, from a key on, all; now and then an empty range.
func (s *session) span() ([]byte, []byte) {
	switch s.rng.Intn(10) {
	case 0:
		return []byte{0}, []byte{0}
	case 1:
		return s.key(), []byte{0}
	case 2:
		return []byte("k"), []byte("l")
	case 3, 4:
		return s.key(), s.key()
	case 5:
		return []byte("k"), s.key()
	default:
		return s.key(), nil
	}
}

func (s *session) revision() int64 {
	switch s.rng.Intn(12) {
	case 0:
		return -1
	case 1:
		return s.packed
	case 2, 3:
		return max(s.packed-1-int64(s.rng.Intn(5)), 1)
	case 4:
		return s.now + 1
	case 5, 6:
		return s.now + 2 + int64(s.rng.Intn(30))
	default:
		return max(s.now-int64(s.rng.Intn(40)), 1)
	}
}

func (s *session) txn() {
	txn := s.txnRequest(0)
	got, err := s.kv.Txn(s.ctx, txn)
	answer(s, "txn", txn, got, err)
}

// Over all records from the compacted revision on.
func (s *session) hash() {
	ask := &pb.HashKVRequest{Revision: s.now}
	got, err := s.maintenance.HashKV(s.ctx, ask)
	answer(s, "hash", ask, got, err)
}

func (s *session) grant() {
	// Far apart, so that the order in which they end is no matter of milliseconds.
	s.given++
	grant := &pb.LeaseGrantRequest{ID: int64(s.rng.Intn(6)), TTL: 1000 + 100*s.given}
	if s.chance(10) {
		grant.TTL = 9_000_000_001
	}
	got, err := s.lease.LeaseGrant(s.ctx, grant)
	if err == nil && grant.ID == 0 {
		// The server's own choice: it goes again.
		_, err := s.lease.LeaseRevoke(s.ctx, &pb.LeaseRevokeRequest{ID: got.ID})
		s.say("grant of any id", fmt.Sprint(got.ID > 0, got.TTL, err))
		return
	}
	if answer(s, "grant", grant, got, err) {
		s.leases = append(s.leases, grant.ID)
	}
}

func (s *session) timeToLive() {
	ask := &pb.LeaseTimeToLiveRequest{ID: s.someLease(), Keys: s.chance(70)}
	got, err := s.lease.LeaseTimeToLive(s.ctx, ask)
	if err == nil {
		sort.Slice(got.Keys, func(a, b int) bool { return string(got.Keys[a]) < string(got.Keys[b]) })
		if left := got.GrantedTTL - got.TTL; got.GrantedTTL > 0 && left >= 0 && left <= 90 {
			got.TTL = got.GrantedTTL
		}
	}
	answer(s, "time to live", ask, got, err)
}

func (s *session) renew() {
	ctx, stop := context.WithCancel(s.ctx)
	defer stop()
	ask := &pb.LeaseKeepAliveRequest{ID: s.someLease()}
	stream, err := s.lease.LeaseKeepAlive(ctx)
	if err == nil {
		err = stream.Send(ask)
	}
	var got *pb.LeaseKeepAliveResponse
	if err == nil {
		got, err = stream.Recv()
	}
	answer(s, "keepalive", ask, got, err)
}

// Everything that the watchers are to show by now was shown before it goes.
func (s *session) compact() {
	s.settleAll()
	compact := &pb.CompactionRequest{Revision: s.now - int64(s.rng.Intn(15)), Physical: s.chance(50)}
	if s.chance(20) {
		compact.Revision = s.revision()
	}
	got, err := s.kv.Compact(s.ctx, compact)
	if answer(s, "compact", compact, got, err) {
		s.packed = compact.Revision
	}
}

func (s *session) begin() {
	s.begun++
	key, end := s.span()
	create := &pb.WatchCreateRequest{Key: key, RangeEnd: end, PrevKv: s.chance(50), ProgressNotify: s.chance(30), Fragment: s.chance(30)}
	if s.chance(60) {
		create.StartRevision = s.revision()
	}
	for range s.rng.Intn(3) {
		if s.chance(30) {
			create.Filters = append(create.Filters, pb.WatchCreateRequest_FilterType(s.rng.Intn(2)))
		}
	}
	if s.chance(20) {
		create.WatchId = int64(s.rng.Intn(9)) - 1
	}
	ctx, stop := context.WithCancel(s.ctx)
	w := &watcher{name: fmt.Sprint("watch ", s.begun), request: create, replies: make(chan *pb.WatchResponse, 100_000), stop: stop}
	w.start = max(create.StartRevision, s.now)
	var err error
	if w.stream, err = s.watch.Watch(ctx); err != nil {
		panic(err)
	}
	go func() {
		defer close(w.replies)
		for {
			reply, err := w.stream.Recv()
			if err != nil {
				w.end = err
				return
			}
			w.replies <- reply
		}
	}()
	w.send(&pb.WatchRequest{RequestUnion: &pb.WatchRequest_CreateRequest{CreateRequest: create}})
	s.say(fmt.Sprintf("%s {%v}", w.name, create), "")
	if s.take(w, patience); w.over {
		return
	}
	s.watchers = append(s.watchers, w)
	s.settle(w)
}

// What a server that ends the stream has to say comes as its last reply.
func (w *watcher) send(request *pb.WatchRequest) { _ = w.stream.Send(request) }

// One reply, if it comes in time.
func (s *session) take(w *watcher, wait time.Duration) bool {
	var reply *pb.WatchResponse
	select {
	case reply = <-w.replies:
	case <-time.After(wait):
		return false
	}
	if reply == nil {
		s.say(w.name, fmt.Sprint("the stream ended: ", w.end))
		w.over = true
		return false
	}
	events := reply.Events
	switch {
	case len(events) > 0:
		for _, event := range events {
			s.say(w.name, show(event))
		}
	case reply.Created || reply.Canceled:
		s.plain(reply.Header)
		s.say(w.name, reply)
		w.over = reply.Canceled
	case reply.WatchId == -1:
		w.progress = reply.Header.Revision
	default:
		w.notified = reply.Header.Revision
	}
	return true
}

func show(event *mvccpb.Event) string {
	return fmt.Sprintf("%v {%v} before {%v}", event.Type, event.Kv, event.PrevKv)
}

// Waits until a watcher has shown all that it has to.
func (s *session) settle(w *watcher) {
	if w.start > s.now {
		return
	}
	for until := time.Now().Add(patience); !w.over && w.progress < s.now; {
		if time.Now().After(until) {
			s.say(w.name, "does not catch up")
			return
		}
		w.send(&pb.WatchRequest{RequestUnion: &pb.WatchRequest_ProgressRequest{ProgressRequest: &pb.WatchProgressRequest{}}})
		for w.progress < s.now && !w.over && s.take(w, askAgain) {
		}
	}
}

func (s *session) settleAll() {
	for _, w := range s.watchers {
		s.settle(w)
	}
	s.leave(func(w *watcher) bool { return w.over })
}

func (s *session) leave(goes func(*watcher) bool) {
	stay := s.watchers[:0]
	for _, w := range s.watchers {
		if goes(w) {
			w.stop()
		} else {
			stay = append(stay, w)
		}
	}
	s.watchers = stay
}

func (s *session) cancel() {
	if len(s.watchers) == 0 {
		return
	}
	w := s.watchers[s.rng.Intn(len(s.watchers))]
	s.settle(w)
	if !w.over {
		id := w.request.WatchId
		w.send(&pb.WatchRequest{RequestUnion: &pb.WatchRequest_CancelRequest{CancelRequest: &pb.WatchCancelRequest{WatchId: id}}})
		for !w.over && s.take(w, patience) {
		}
	}
	s.leave(func(other *watcher) bool { return other == w })
}

func (s *session) act() {
	switch n := s.rng.Intn(100); {
	case n < 35:
		put := s.putRequest()
		got, err := s.kv.Put(s.ctx, put)
		answer(s, "put", put, got, err)
	case n < 42:
		drop := s.deleteRequest()
		got, err := s.kv.DeleteRange(s.ctx, drop)
		answer(s, "delete", drop, got, err)
	case n < 55:
		s.txn()
	case n < 57:
		s.claim()
	case n < 63:
		read := s.rangeRequest()
		got, err := s.kv.Range(s.ctx, read)
		answer(s, "range", read, got, err)
	case n < 65:
		s.compact()
	case n < 70:
		s.grant()
	case n < 73:
		drop := &pb.LeaseRevokeRequest{ID: s.someLease()}
		got, err := s.lease.LeaseRevoke(s.ctx, drop)
		answer(s, "revoke", drop, got, err)
	case n < 75:
		s.timeToLive()
	case n < 77:
		s.renew()
	case n < 78:
		ask := &pb.LeaseLeasesRequest{}
		got, err := s.lease.LeaseLeases(s.ctx, ask)
		answer(s, "leases", ask, got, err)
	case n < 85:
		s.cancel()
	case len(s.watchers) < watchersMax:
		s.begin()
	}
}

// A lease that nobody renews ends with its keys, at one revision; whoever watches sees it.
func (s *session) expire() {
	grant := &pb.LeaseGrantRequest{ID: 77, TTL: 6}
	got, err := s.lease.LeaseGrant(s.ctx, grant)
	answer(s, "grant", grant, got, err)
	for _, key := range []string{"k7", "k2", "k5"} {
		put := &pb.PutRequest{Key: []byte(key), Lease: 77}
		got, err := s.kv.Put(s.ctx, put)
		answer(s, "put", put, got, err)
	}
	look := &pb.RangeRequest{Key: []byte("k7")}
	for until := time.Now().Add(patience); time.Now().Before(until); time.Sleep(askAgain) {
		if got, err := s.kv.Range(s.ctx, look); err == nil && got.Count == 0 {
			answer(s, "ended", look, got, err)
			return
		}
	}
	s.say("a lease does not end", "")
}

// A short one, told by its seed in front of each step; it leaves nothing but history.
func (s *session) sequence(seed int64, steps int) {
	s.rng = rand.New(rand.NewSource(seed))
	s.values, s.given, s.leases = 0, 0, nil
	s.held, s.leaders = map[string]int64{}, map[string]*elect.LeaderKey{}
	first := int(seed) * 100
	for s.step = first; s.step < first+steps; s.step++ {
		s.act()
	}
	s.settleAll()
	s.leave(func(*watcher) bool { return true })
	all := &pb.DeleteRangeRequest{Key: []byte{0}, RangeEnd: []byte{0}, PrevKv: true}
	got, err := s.kv.DeleteRange(s.ctx, all)
	answer(s, "delete", all, got, err)
	for _, id := range s.leases {
		// Those that were revoked already are not found.
		_, _ = s.lease.LeaseRevoke(s.ctx, &pb.LeaseRevokeRequest{ID: id})
	}
}

func main() {
	seed, _ := strconv.ParseInt(os.Args[1], 10, 64)
	steps, _ := strconv.Atoi(os.Args[2])
	conn, err := grpc.NewClient("passthrough:///"+os.Args[3], grpc.WithTransportCredentials(insecure.NewCredentials()))
	if err != nil {
		panic(err)
	}
	ctx, stop := context.WithTimeout(context.Background(), time.Hour)
	defer stop()
	s := &session{rng: rand.New(rand.NewSource(seed)), kv: pb.NewKVClient(conn), lease: pb.NewLeaseClient(conn), watch: pb.NewWatchClient(conn), maintenance: pb.NewMaintenanceClient(conn), ctx: ctx, now: 1,
		claims: claims{lock.NewLockClient(conn), elect.NewElectionClient(conn), map[string]int64{}, map[string]*elect.LeaderKey{}}}
	if len(os.Args) > 4 {
		sequences, _ := strconv.ParseInt(os.Args[4], 10, 64)
		for number := range sequences {
			s.sequence(seed+number, steps)
		}
		s.hash()
		// Fewer, for users cost more to make; longer, for rights to change meanwhile.
		newRights(s, conn).sequences(seed+sequences, sequences/100, 4*steps)
		return
	}
	for s.step = range steps {
		s.act()
	}
	// Among all else they are rare, and mostly without a lease.
	for range steps / 50 {
		s.grant()
		for range 8 {
			s.claim()
		}
	}
	s.expire()
	s.settleAll()
	time.Sleep(rounds)
	until := time.Now().Add(late)
	for _, w := range s.watchers {
		for w.request.ProgressNotify && w.start <= s.now && w.notified < s.now && !w.over && time.Now().Before(until) {
			s.take(w, askAgain)
		}
		for s.take(w, time.Millisecond) {
		}
		s.say(w.name, fmt.Sprintf("to the end; told of progress by itself: %v", w.notified == s.now))
	}
	all := &pb.RangeRequest{Key: []byte{0}, RangeEnd: []byte{0}}
	got, err := s.kv.Range(ctx, all)
	answer(s, "all", all, got, err)
	s.hash()
	rights := newRights(s, conn)
	rights.table()
	rights.members()
	rights.wander(steps)
}
