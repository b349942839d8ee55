package kafka

import (
	"fmt"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/shoalmq/shoal/internal/operate/inventory"
)

// If Kafka has deleted the next records of a partition, the library goes on with the oldest one
// that is left, and says nothing. The reader notices that by the offsets.

// lossTime is how long the status shows that records were deleted before they were read.
const lossTime = time.Minute

type partition struct {
	topic  string
	number int32
}

// positions has the offset that the reader expects next in each partition. It is negative if the
// group has none yet.
type positions struct {
	mu   sync.Mutex
	next map[partition]int64
}

// swap sets the next offset of a partition, and returns the one before.
func (p *positions) swap(at partition, next int64) int64 {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.next == nil {
		p.next = make(map[partition]int64)
	}
	before, known := p.next[at]
	p.next[at] = next
	if !known {
		return -1
	}
	return before
}

func (p *positions) assign(assigned map[string]map[int32]kgo.Offset) {
	for topic, partitions := range assigned {
		for number, offset := range partitions {
			p.swap(partition{topic, number}, offset.EpochOffset().Offset)
		}
	}
}

// countDeleted reports the records that are missing before those of a poll. Only offsets below the
// start of the partition count, because compaction and aborted transactions leave gaps too.
func (r *reader) countDeleted(p kgo.FetchTopicPartition) {
	if len(p.Records) == 0 {
		return
	}
	last := p.Records[len(p.Records)-1]
	expected := r.positions.swap(partition{p.Topic, p.Partition}, last.Offset+1)
	missing := min(p.LogStartOffset, p.Records[0].Offset) - expected
	if expected < 0 || missing <= 0 {
		return
	}
	inventory.Of(r.h).CountExpired(uint64(missing))
	r.lostAt.Store(new(time.Now()))
	err := fmt.Errorf("kafka has deleted %d records before they were read (topic %q, partition %d, "+
		"from offset %d): raise the retention of the topic", missing, p.Topic, p.Partition, expected)
	if r.problems.Set("deleted "+r.in.Group, err) {
		r.h.Logger().Warn("kafka: records are lost", "group", r.in.Group, "error", err)
	}
}

// expireLoss ends the problem of countDeleted after lossTime.
func (r *reader) expireLoss() {
	if at := r.lostAt.Load(); at != nil && time.Since(*at) > lossTime {
		r.problems.Clear("deleted " + r.in.Group)
	}
}
