package streams

import (
	"context"

	"github.com/shoalmq/shoal/internal/broker/streamname"
)

// Clear empties the history of no tenant, as an operator could before 0.10. The history must be on
// the node of s.
func Clear(ctx context.Context, s *Streams, stream string) error {
	session, err := partsOf(s).engine.OwnedSession(ctx, streamname.SessionID(stream, ""))
	if err == nil {
		_, err = session.ClearQueue(ctx)
	}
	return err
}
