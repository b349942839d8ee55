package raftlog

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/internal/base/clock"
)

// After a pause of the process, the lease may be renewed before run has seen its end. Code that has
// found the node without a lease meanwhile waits for the report that it has one again. Without the
// report, a will would never be published.
func TestEveryEndOfTheLeaseIsReported(t *testing.T) {
	for name, tc := range map[string]struct {
		unseen func(*lease)
		want   []bool
	}{
		"renewed in time": {func(*lease) { time.Sleep(time.Second / 2) }, []bool{true}},
		"expired":         {func(*lease) { time.Sleep(time.Second) }, []bool{true, false, true}},
		"dropped":         {(*lease).drop, []bool{true, false, true}},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				l := newLease(clock.NewUptime(nil))
				resume := make(chan struct{})
				var logged []bool
				ctx, cancel := context.WithCancel(t.Context())
				defer cancel()
				go l.run(ctx, func(serving bool) {
					logged = append(logged, serving)
					<-resume
				})
				l.extend(l.uptime.MaxElapsed() + time.Second)
				synctest.Wait()

				tc.unseen(l)
				l.extend(l.uptime.MaxElapsed() + time.Second)
				close(resume)
				synctest.Wait()
				require.Equal(t, tc.want, logged)
			})
		})
	}
}
