package kafka

import (
	"errors"
	"math/rand/v2"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
)

// The library limits the compressed bytes of a fetch, and decompresses all of it at once.
// Repetitive records then need a thousand times as much memory. So the reader stops decompressing
// at a limit of its own. The library keeps the batches before that, and fetches the others again.

const (
	// fetchBytes limits one answer of one Kafka server. Kafka sends a larger batch alone.
	fetchBytes = 2 << 20
	// decompressedBytes limits the records of one rule that wait in memory. They may take half as
	// much again, and one batch.
	decompressedBytes = 8 << 20
	// recordOverhead is about the size of a kgo.Record, which counts for very small records.
	recordOverhead = 256
	// refetchPause is the unit of the pauses before the client repeats a request that has failed.
	refetchPause = 100 * time.Millisecond
)

var errNoRoom = errors.New("kafka: earlier records must be published first")

// limitedDecompressor is a kgo.Decompressor and a kgo.HookFetchBatchRead.
type limitedDecompressor struct {
	inner kgo.Decompressor
	used  atomic.Int64 // by the compressed batches since the last renewal
	// refusedAt is when Decompress has last returned errNoRoom, or nil.
	refusedAt atomic.Pointer[time.Time]
}

func (d *limitedDecompressor) Decompress(src []byte, codec kgo.CompressionCodecType,
) ([]byte, error) {
	if d.used.Load() >= decompressedBytes {
		d.refusedAt.Store(new(time.Now()))
		return nil, errNoRoom
	}
	return d.inner.Decompress(src, codec)
}

func (d *limitedDecompressor) OnFetchBatchRead(_ kgo.BrokerMetadata, _ string, _ int32,
	m kgo.FetchBatchMetrics,
) {
	if m.CompressionType != 0 {
		d.used.Add(int64(m.UncompressedBytes) + int64(m.NumRecords)*recordOverhead)
	}
}

// retryPause is the client's pause after so many failures in a row. The library counts errNoRoom as
// a failure, but that needs no pause, because the next fetch waits for the poll of this one. Even a
// few milliseconds make a compressed backlog fifty times slower. The library does not say which
// request has failed, so no request pauses right after errNoRoom.
func (d *limitedDecompressor) retryPause(failures int) time.Duration {
	if at := d.refusedAt.Load(); at != nil && time.Since(*at) < refetchPause {
		return 0
	}
	pause := refetchPause << min(failures, 5)
	return pause - rand.N(pause/5) // or all nodes would return to Kafka at once
}

// renew is called after each poll. It makes space again once most records have left the client.
func (d *limitedDecompressor) renew(cl *kgo.Client) {
	waiting := cl.BufferedFetchBytes() + cl.BufferedFetchRecords()*recordOverhead
	if d.used.Load() >= decompressedBytes && waiting < decompressedBytes/2 {
		d.used.Store(0)
	}
}
