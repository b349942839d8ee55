package delivery

import (
	"context"
	"strings"
	"time"

	"github.com/shoalmq/shoal"
)

// Each bad message takes an attempt of its own, so a device can send them faster than they are
// refused. While the bridge is behind, most messages of a source that is only refused are therefore
// dead-lettered without an attempt. Their letters are in doubt, so the broker sends them again
// later, in turns with new messages.

const (
	// longRun is the number of refusals in a row after which a source's messages are skipped.
	longRun = 16
	// tryEvery is the share of them that is still tried, to notice when they are accepted again.
	tryEvery = 64
	// behind is how long a message must have waited to be skipped.
	behind = 2 * time.Second
	// maxSources limits the sources that are remembered.
	maxSources = 4096
)

type source struct{ publisher, topic string }

func sourceOf(m *shoal.Message) source { return source{m.Publisher, m.TopicName} }

// run describes the last messages of a source, of which none was accepted.
type run struct {
	length int
	why    shoal.Refusal // of the last one that was tried
}

// refusals has the sources whose last message was refused.
type refusals map[source]run

func (r *refusals) add(m *shoal.Message, why shoal.Refusal) {
	if _, resent := m.Refusal(); resent {
		return
	}
	if *r == nil || len(*r) >= maxSources {
		*r = make(refusals)
	}
	why.Reason, _, _ = strings.Cut(why.Reason, `: "`) // the rest is about this message
	// The texts of a message share their memory with its payload.
	s := source{strings.Clone(m.Publisher), strings.Clone(m.TopicName)}
	(*r)[s] = run{(*r)[s].length + 1, why}
}

func (r *refusals) forget(m *shoal.Message) {
	if len(*r) > 0 {
		delete(*r, sourceOf(m))
	}
}

// skipRefusedSources dead-letters the first pending messages, as far as they are to be skipped.
func (l *loop) skipRefusedSources(ctx context.Context) {
	for len(l.pending) > 0 {
		m := &l.pending[0]
		run := l.refusals[sourceOf(m)]
		_, resent := m.Refusal()
		if run.length < longRun || run.length%tryEvery == 0 || resent ||
			time.Since(m.Time()) < behind {
			return
		}
		l.refusals.add(m, run.why)
		l.setAside(ctx, *m, run.why)
		l.advance(1)
		l.failed.confirming = false
	}
}
