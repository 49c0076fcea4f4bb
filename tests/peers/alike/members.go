package main

import (
	"context"
	"fmt"
	"regexp"
	"sort"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/protobuf/proto"
)

// Where the server itself listens; the learners' addresses are 127.0.0.1.
var ownAddress = regexp.MustCompile(`127\.[1-9][0-9.]+:[0-9]+`)

// Ids become 1 for the member that answers and 2 for another; members are listed in that order.
func plainMembers(got proto.Message, own uint64) {
	var members []*pb.Member
	if with, is := got.(interface{ GetMembers() []*pb.Member }); is {
		members = with.GetMembers()
	}
	sort.SliceStable(members, func(a, b int) bool { return members[a].ID == own && members[b].ID != own })
	if added, is := got.(*pb.MemberAddResponse); is {
		members = append(members, added.Member)
	}
	for _, member := range members {
		if member.ID == own {
			member.ID = 1
		} else if member.ID != 0 {
			member.ID = 2
		}
		for _, urls := range [][]string{member.PeerURLs, member.ClientURLs} {
			for at, url := range urls {
				urls[at] = ownAddress.ReplaceAllString(url, "OWN")
			}
		}
	}
}

// The life of a learner that never starts, and to which versions the cluster could go back.
func (r *rights) members() {
	for _, version := range []string{"3.6", "3.6.0", "3.5", "3.7", "3.8", "x", ""} {
		validate := &pb.DowngradeRequest{Action: pb.DowngradeRequest_VALIDATE, Version: version}
		r.admin(plainly("downgrade validate "+version, r.maintenance.Downgrade, validate))
	}
	var id uint64
	add := func(urls ...string) call {
		return call{fmt.Sprint("learner add ", urls), func(ctx context.Context) (proto.Message, error) {
			got, err := r.cluster.MemberAdd(ctx, &pb.MemberAddRequest{PeerURLs: urls, IsLearner: true})
			if err == nil {
				id = got.Member.ID
			}
			return got, err
		}}
	}
	list := plainly("member list", r.cluster.MemberList, &pb.MemberListRequest{Linearizable: true})
	r.admin(add("http://127.0.0.1:2", "http://127.0.0.1:1"), add("http://127.0.0.1:1"), add("http://127.0.0.1:3"), list)
	promote := plainly("learner promote", r.cluster.MemberPromote, &pb.MemberPromoteRequest{ID: id})
	update := plainly("learner update", r.cluster.MemberUpdate, &pb.MemberUpdateRequest{ID: id, PeerURLs: []string{"http://127.0.0.1:4"}})
	remove := plainly("learner remove", r.cluster.MemberRemove, &pb.MemberRemoveRequest{ID: id})
	r.admin(promote, update, list, remove, list, remove, update, promote)
}
