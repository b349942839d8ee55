package kafka

import (
	"context"
	"errors"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/shoalmq/shoal/internal/base/syncx"
	"github.com/shoalmq/shoal/internal/operate/inventory"
)

// Kafka leaves its partitions with a consumer for as long as that sends heartbeats. So a node that
// cannot publish leaves its group for a while, and the other members get the partitions.

const (
	// handOverAfter is how long the broker may accept no record while the node keeps its
	// partitions.
	handOverAfter = 8 * time.Second
	// rejoinAfter is the least time for which the node then stays out of the group.
	rejoinAfter = 10 * time.Second
)

// errHandOver ends a client, which thereby leaves its group.
var errHandOver = errors.New("this node cannot publish the records, and leaves them to the other nodes for now")

// noteProgress is called when records start to wait for the broker, and for each that it accepts.
func (r *reader) noteProgress() { r.waitingSince.Store(new(time.Now())) }

// mustHandOver reports whether records have waited too long, and the group has another member.
func (r *reader) mustHandOver(ctx context.Context, cl *kgo.Client) bool {
	if !r.publishing.Load() || time.Since(*r.waitingSince.Load()) < handOverAfter {
		return false
	}
	ctx, cancel := context.WithTimeout(ctx, r.b.cfg.Timeout)
	defer cancel()
	req := kmsg.NewPtrDescribeGroupsRequest()
	req.Groups = []string{r.in.Group}
	resp, err := req.RequestWith(ctx, cl)
	return err == nil && len(resp.Groups) == 1 && len(resp.Groups[0].Members) > 1
}

// join lets the client join its group, as soon as the node may be able to publish.
func (r *reader) join(ctx context.Context, cl *kgo.Client) error {
	for time.Now().Before(r.rejoinAt) || !inventory.Of(r.h).AcceptsMessages() {
		if !syncx.Sleep(ctx, firstPause) {
			return ctx.Err()
		}
	}
	// The node may get no partition, and so no record whose success would end these problems.
	r.problems.Clear("publish " + r.in.Group)
	r.problems.Clear("join " + r.in.Group)
	cl.AddConsumeTopics(r.in.Topics...)
	return nil
}
