package persist

import (
	"bytes"
	"context"
	"fmt"
	"time"

	"github.com/shoalmq/shoal/internal/broker/bans"
	"github.com/shoalmq/shoal/internal/state/record"
	"github.com/shoalmq/shoal/internal/state/table"
	"github.com/shoalmq/shoal/internal/store/kv"
)

// Restore takes the lease, if the store has one, and reads the tables, retained messages and bans.
// It calls loadClock after the tables, and only then asks for the time, in Unix nanoseconds.
func (k *Manager) Restore(ctx context.Context, loadClock func(), now func() int64) error {
	if err := k.acquire(ctx); err != nil {
		return err
	}
	level, err := kv.ClaimLevel(ctx, k.cfg.Storage)
	if err != nil {
		return fmt.Errorf("shoal: open storage: %w", err)
	}
	k.writer.Write(level...) // without waiting, because a broker starts on a full disk too
	if err := k.restoreTables(ctx); err != nil {
		return fmt.Errorf("shoal: restore tables: %w", err)
	}
	loadClock()
	if err := k.restoreRetained(ctx, now()); err != nil {
		return fmt.Errorf("shoal: restore retained messages: %w", err)
	}
	if err := k.restoreBans(ctx); err != nil {
		return fmt.Errorf("shoal: restore bans: %w", err)
	}
	return nil
}

func (k *Manager) restoreTables(ctx context.Context) error {
	return k.cfg.Storage.Scan(ctx, kv.SpaceTables, nil, func(_, value []byte) error {
		r, err := record.Open(value)
		if err != nil {
			return err
		}
		stored := table.ReadRecord(r)
		if r.Err() == nil {
			k.cfg.Tables.Restore(stored)
		}
		return r.Err()
	})
}

func (k *Manager) restoreRetained(ctx context.Context, now int64) error {
	defer k.cfg.Retained.WriteTo(k.writer.Write)
	return k.cfg.Storage.Scan(ctx, kv.SpaceRetained, nil, func(key, value []byte) error {
		r, err := record.Open(value)
		if err != nil {
			return err
		}
		m := record.ReadMessage(r)
		switch {
		case r.Err() != nil:
			return r.Err()
		case !m.Expired(now):
			k.cfg.Retained.Restore(m)
		default:
			k.writer.Write(kv.Op{Space: kv.SpaceRetained, Key: bytes.Clone(key)})
		}
		return nil
	})
}

func (k *Manager) restoreBans(ctx context.Context) error {
	now := time.Now()
	return k.cfg.Storage.Scan(ctx, kv.SpaceBans, nil, func(key, value []byte) error {
		if string(key) == kv.StopKey {
			return nil
		}
		r, err := record.Open(value)
		if err != nil {
			return err
		}
		ban := bans.Read(r)
		if r.Err() != nil {
			return r.Err()
		}
		_, _, err = k.cfg.Bans.Change(ban, false, now)
		return err
	})
}
