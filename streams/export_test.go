package streams

import (
	"context"

	"github.com/shoalmq/shoal/internal/broker/stream"
	"github.com/shoalmq/shoal/internal/state/naming"
)

// Clear empties the history of no tenant, as an operator could before 0.10. The history must be on
// the node of s.
func Clear(ctx context.Context, s *Streams, stream string) error {
	session, err := partsOf(s).engine.OwnedSession(ctx, naming.StreamID(stream, ""))
	if err == nil {
		_, err = session.ClearQueue(ctx)
	}
	return err
}

// PositionsAfresh returns the positions in the history of no tenant, as a reader finds them after
// the keeper of that history has ended. The broker must have no cluster.
func PositionsAfresh(ctx context.Context, s *Streams, name string) (list []uint64, _ error) {
	p := partsOf(s)
	wanted, _ := p.store.Wanted(name)
	store := stream.NewStore(p.engine, stream.Config{
		Streams: map[string]stream.Stream{name: wanted}, Restoring: p.isRestoring,
	})
	page, err := store.Read(ctx, &stream.Request{
		SessionID: naming.StreamID(name, ""), Limit: stream.PageLen,
	})
	if err != nil {
		return nil, err
	}
	for _, m := range page.Messages {
		list = append(list, m.Position)
	}
	return list, nil
}
