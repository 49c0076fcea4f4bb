package main

import (
	"context"
	"fmt"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	elect "go.etcd.io/etcd/server/v3/etcdserver/api/v3election/v3electionpb"
	lock "go.etcd.io/etcd/server/v3/etcdserver/api/v3lock/v3lockpb"
)

// Txns inside txns go no deeper.
const depthMax = 3

// A lease that is there, was, or never was.
func (s *session) someLease() int64 {
	if len(s.leases) == 0 || s.chance(10) {
		return 99
	}
	return s.leases[s.rng.Intn(len(s.leases))]
}

func (s *session) putRequest() *pb.PutRequest {
	s.values++
	put := &pb.PutRequest{Key: s.key(), Value: fmt.Appendf(nil, "v%d", s.values), PrevKv: s.chance(30)}
	switch s.rng.Intn(50) {
	case 0, 1, 2, 3, 4, 5, 6, 7, 8, 9, 10:
		put.Lease = s.someLease()
	case 11, 12, 13:
		put.IgnoreLease = true
	case 14, 15, 16:
		put.IgnoreValue, put.Value = true, nil
	case 17:
		put.IgnoreValue = true
	case 18:
		put.IgnoreLease, put.Lease = true, s.someLease()
	case 19:
		put.Key = nil
	}
	return put
}

func (s *session) rangeRequest() *pb.RangeRequest {
	key, end := s.span()
	read := &pb.RangeRequest{Key: key, RangeEnd: end, KeysOnly: s.chance(20), CountOnly: s.chance(20), Serializable: s.chance(20)}
	if s.chance(30) {
		read.Limit = int64(s.rng.Intn(5)) - 1
	}
	if s.chance(20) {
		read.Revision = s.revision()
	}
	if s.chance(40) {
		read.SortOrder, read.SortTarget = pb.RangeRequest_SortOrder(s.rng.Intn(3)), pb.RangeRequest_SortTarget(s.rng.Intn(5))
	}
	if s.chance(2) {
		read.SortOrder, read.SortTarget = pb.RangeRequest_SortOrder(s.rng.Intn(5)), pb.RangeRequest_SortTarget(s.rng.Intn(9))
	}
	for _, bound := range []*int64{&read.MinModRevision, &read.MaxModRevision, &read.MinCreateRevision, &read.MaxCreateRevision} {
		if s.chance(8) {
			*bound = max(s.now-int64(s.rng.Intn(30)), 1)
		}
	}
	return read
}

func (s *session) deleteRequest() *pb.DeleteRangeRequest {
	key, end := s.span()
	return &pb.DeleteRangeRequest{Key: key, RangeEnd: end, PrevKv: s.chance(40)}
}

func (s *session) ops(depth int) []*pb.RequestOp {
	ops := []*pb.RequestOp{}
	for range s.rng.Intn(4) {
		switch n := s.rng.Intn(20); {
		case n < 5:
			ops = append(ops, &pb.RequestOp{Request: &pb.RequestOp_RequestRange{RequestRange: s.rangeRequest()}})
		case n < 10:
			ops = append(ops, &pb.RequestOp{Request: &pb.RequestOp_RequestDeleteRange{RequestDeleteRange: s.deleteRequest()}})
		case n < 13 && depth < depthMax:
			ops = append(ops, &pb.RequestOp{Request: &pb.RequestOp_RequestTxn{RequestTxn: s.txnRequest(depth + 1)}})
		default:
			// The real one dies when the key of such a put was deleted by the same txn before.
			put := s.putRequest()
			put.IgnoreLease, put.IgnoreValue = false, false
			ops = append(ops, &pb.RequestOp{Request: &pb.RequestOp_RequestPut{RequestPut: put}})
		}
	}
	return ops
}

func (s *session) compare() *pb.Compare {
	compare := &pb.Compare{Key: s.key(), Result: pb.Compare_CompareResult(s.rng.Intn(4))}
	if s.chance(25) {
		compare.Key, compare.RangeEnd = s.span()
	}
	switch s.rng.Intn(5) {
	case 0:
		compare.Target, compare.TargetUnion = pb.Compare_VERSION, &pb.Compare_Version{Version: int64(s.rng.Intn(3))}
	case 1:
		compare.Target, compare.TargetUnion = pb.Compare_MOD, &pb.Compare_ModRevision{ModRevision: s.now - int64(s.rng.Intn(9))}
	case 2:
		compare.Target, compare.TargetUnion = pb.Compare_CREATE, &pb.Compare_CreateRevision{CreateRevision: s.now - int64(s.rng.Intn(9))}
	case 3:
		compare.Target, compare.TargetUnion = pb.Compare_VALUE, &pb.Compare_Value{Value: fmt.Appendf(nil, "v%d", s.values-s.rng.Intn(9))}
	default:
		compare.Target, compare.TargetUnion = pb.Compare_LEASE, &pb.Compare_Lease{Lease: s.someLease()}
	}
	if s.chance(3) {
		// What it is compared with belongs to another target, or is not there.
		compare.Target = pb.Compare_CompareTarget(s.rng.Intn(5))
	}
	return compare
}

func (s *session) txnRequest(depth int) *pb.TxnRequest {
	txn := &pb.TxnRequest{}
	for range s.rng.Intn(3) {
		txn.Compare = append(txn.Compare, s.compare())
	}
	txn.Success, txn.Failure = s.ops(depth), s.ops(depth)
	return txn
}

// What holds a name, and with which lease: nobody else asks for it meanwhile, for they would wait.
type claims struct {
	locks     lock.LockClient
	elections elect.ElectionClient
	held      map[string]int64
	leaders   map[string]*elect.LeaderKey
}

func (s *session) claimant(name string) int64 {
	if s.held[name] == 0 {
		s.held[name] = s.someLease()
	}
	return s.held[name]
}

// Who observes is told of the leader, then of what it proclaims.
func (s *session) observe(leader *elect.LeaderKey) {
	ctx, stop := context.WithTimeout(s.ctx, patience)
	defer stop()
	look := &elect.LeaderRequest{Name: leader.Name}
	stream, err := s.elections.Observe(ctx, look)
	if err != nil {
		panic(err)
	}
	seen, err := stream.Recv()
	answer(s, "observe", look, seen, err)
	ask := &elect.ProclaimRequest{Leader: leader, Value: []byte("observed")}
	if got, err := s.elections.Proclaim(ctx, ask); answer(s, "proclaim", ask, got, err) {
		seen, err = stream.Recv()
		answer(s, "observe", look, seen, err)
	}
}

func (s *session) claim() {
	n := s.rng.Intn(3)
	seat, place := fmt.Sprint("lock", n), fmt.Sprint("seat", n)
	s.values++
	value := fmt.Appendf(nil, "v%d", s.values)
	switch s.rng.Intn(7) {
	case 0, 1:
		ask := &lock.LockRequest{Name: []byte(seat), Lease: s.claimant(seat)}
		got, err := s.locks.Lock(s.ctx, ask)
		if !answer(s, "lock", ask, got, err) {
			s.held[seat] = 0
		}
	case 2:
		ask := &lock.UnlockRequest{Key: fmt.Appendf(nil, "%s/%x", seat, s.claimant(seat))}
		got, err := s.locks.Unlock(s.ctx, ask)
		answer(s, "unlock", ask, got, err)
		s.held[seat] = 0
	case 3, 4:
		ask := &elect.CampaignRequest{Name: []byte(place), Lease: s.claimant(place), Value: value}
		got, err := s.elections.Campaign(s.ctx, ask)
		if answer(s, "campaign", ask, got, err) {
			s.leaders[place] = got.Leader
			s.observe(got.Leader)
		} else {
			s.held[place] = 0
		}
	case 5:
		ask := &elect.ProclaimRequest{Leader: s.leaders[place], Value: value}
		got, err := s.elections.Proclaim(s.ctx, ask)
		answer(s, "proclaim", ask, got, err)
		look := &elect.LeaderRequest{Name: []byte(place)}
		leader, err := s.elections.Leader(s.ctx, look)
		answer(s, "leader", look, leader, err)
	default:
		ask := &elect.ResignRequest{Leader: s.leaders[place]}
		got, err := s.elections.Resign(s.ctx, ask)
		answer(s, "resign", ask, got, err)
		s.held[place] = 0
	}
}
