package lease

import (
	"bytes"
	"context"
	"fmt"
	"time"

	"github.com/shoalmq/shoal/internal/base/syncx"
	"github.com/shoalmq/shoal/internal/store/kv"
)

// canaryWatch is how long checkEarlierVersion watches. A node writes its canary every second.
const canaryWatch = 3 * time.Second

// checkEarlierVersion returns ErrHeld if a cluster from before format level 7 is using the store.
// It has no lease, but its nodes write their canaries; see package mirror.
func checkEarlierVersion(ctx context.Context, store kv.FencedStorage) error {
	canaries := make(map[string][]byte)
	err := store.Spaces(ctx, kv.CanaryPrefix, func(space string) (err error) {
		canaries[space], err = valuesOf(ctx, store, space)
		return err
	})
	if err != nil || len(canaries) == 0 {
		return err
	}
	syncx.Sleep(ctx, canaryWatch)
	for space, before := range canaries {
		now, err := valuesOf(ctx, store, space)
		if err != nil {
			return err
		}
		if !bytes.Equal(now, before) {
			return fmt.Errorf("%w: it runs an earlier version", ErrHeld)
		}
	}
	return nil
}

func valuesOf(ctx context.Context, store kv.Storage, space string) (all []byte, err error) {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	err = store.Scan(ctx, space, nil, func(_, value []byte) error {
		all = append(all, value...)
		return nil
	})
	return all, err
}
