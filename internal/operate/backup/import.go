package backup

import (
	"context"
	"errors"
	"time"

	"github.com/shoalmq/shoal/internal/base/errs"
	"github.com/shoalmq/shoal/internal/broker/bans"
	"github.com/shoalmq/shoal/internal/broker/engine"
	"github.com/shoalmq/shoal/internal/state/fsm"
	"github.com/shoalmq/shoal/internal/state/record"
	core "github.com/shoalmq/shoal/internal/state/session"
)

// importRetained retains messages, and returns when they are stored. Subscribers do not get them.
func (q *queues) importRetained(ctx context.Context, list []*core.Message) error {
	var commands [][]byte
	for _, m := range list {
		switch _, newer := q.b.RetainedStore().Get(m.TopicName); {
		case newer || m.Expired(q.b.Nano()):
		case q.cl != nil:
			commands = append(commands, record.AppendMessage(fsm.RetainCommand(), m))
		default:
			q.b.RetainedStore().Set(m)
		}
	}
	return q.commit(ctx, commands)
}

// importBans adds those of the bans that have not ended, and returns when they are stored.
func (q *queues) importBans(ctx context.Context, list []bans.Ban) error {
	var commands [][]byte
	now := time.Now()
	for _, ban := range list {
		switch {
		case !ban.Until.IsZero() && !ban.Until.After(now):
		case q.cl != nil:
			commands = append(commands, bans.Command(ban, false, now))
		default:
			if _, err := q.b.Bans().Apply(ban, false, now); err != nil {
				return err
			}
		}
	}
	return q.commit(ctx, commands)
}

// importWills treats the wills as those of connections that a crash has ended: each is published
// after its delay, unless its client connects before, and at once if the client has no session.
// That starts only with publishWills.
func (q *queues) importWills(ctx context.Context, list []engine.WillCopy) error {
	var commands [][]byte
	for _, w := range list {
		if q.cl != nil {
			// The epoch must not be that of a later claim of the client.
			epoch := max(q.cl.State().Epoch(), 1)
			commands = append(commands, fsm.WillCommand(w.ClientID, epoch, w.Encoded))
		} else if err := q.b.ImportWill(ctx, w); err != nil {
			return err
		}
	}
	return q.commit(ctx, commands)
}

// commit proposes commands, and returns when all nodes and a shared store have their
// changes. Without a cluster there are no commands, and it waits for the store.
func (q *queues) commit(ctx context.Context, commands [][]byte) error {
	if q.cl == nil {
		return q.b.FlushStore(ctx)
	}
	results := make(chan error, len(commands))
	for _, cmd := range commands {
		q.cl.Replicator().ProposeAsync(cmd, func(result any, err error) {
			if refusal, failed := result.(error); failed {
				err = refusal
			}
			results <- err
		})
	}
	for range commands {
		select {
		case err := <-results:
			if err != nil && !errors.Is(err, errs.ErrResultUnknown) {
				return err
			}
		case <-ctx.Done():
			return ctx.Err()
		}
	}
	if err := q.cl.Replicator().Barrier(ctx); err != nil || q.cl.SharedWriter() == nil {
		return err
	}
	return q.cl.Mirror().AwaitWritten(ctx, "", 0)
}
