package backup

import (
	"context"
	"fmt"

	"github.com/shoalmq/shoal/internal/operate/inspect"
	"github.com/shoalmq/shoal/internal/state/naming"
)

// checkStreams returns an error if a stream of the backup has used positions in this broker. The
// messages that the backup has at these positions could not be restored.
func checkStreams(ctx context.Context, in *inspect.Inspector, c *contents) error {
	restored := make(map[string]string) // the names of the streams, by their ClientIDs
	for _, t := range c.sessions {
		if name, _, ok := naming.SplitStreamID(t.ClientID); ok {
			restored[t.ClientID] = name
		}
	}
	if len(restored) == 0 {
		return nil
	}
	histories, err := in.Histories(ctx, naming.StreamPrefix)
	if err != nil {
		return err
	}
	for _, h := range histories {
		if name, ok := restored[h.ClientID]; ok && h.Messages > 0 {
			return fmt.Errorf("%w: the stream %q has had messages, and would leave out those of the "+
				"backup at the same positions; restore into a new broker before anybody publishes, or "+
				"accept that with --replace", ErrNotEmpty, name)
		}
	}
	return nil
}
