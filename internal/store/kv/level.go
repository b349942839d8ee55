package kv

import (
	"context"
	"strconv"

	"github.com/shoalmq/shoal/internal/base/release"
)

// A store says the format level of its data, from level 10 on. A single broker writes the level
// when it starts, and a cluster when it has reached the level. No program uses a store of a later
// level than its own, because it might misread or overlook data.

const (
	// LevelKey is the key in SpaceCluster whose value is the level, in decimal digits.
	LevelKey = "level"
	// StopKey is the key of a record in SpaceBans that is no ban. Releases up to 0.9 do not read
	// LevelKey. But their single broker reads all bans before it writes anything, and refuses to
	// start if a record starts with an unknown version.
	StopKey = "\xfflevel"
)

// LevelOp returns the Op that gives a store the level of this program.
func LevelOp() Op {
	return Op{
		Space: SpaceCluster, Key: []byte(LevelKey),
		Value: []byte(strconv.Itoa(release.FormatLevel)),
	}
}

// CheckLevel reads the value of LevelKey, and reports whether it is the level of this program. It
// returns a release.LevelError unless the value is that level or an earlier one.
func CheckLevel(value []byte) (isOwn bool, err error) {
	level, err := strconv.Atoi(string(value))
	if err != nil || level > release.FormatLevel {
		return false, &release.LevelError{Level: string(value)}
	}
	return level == release.FormatLevel, nil
}

// ClaimLevel checks the level of a single broker's store. It returns the Ops that must come before
// any other change of the store.
func ClaimLevel(ctx context.Context, store Storage) (ops []Op, err error) {
	var hasLevel, hasStop bool
	err = store.Scan(ctx, SpaceCluster, []byte(LevelKey), func(key, value []byte) (err error) {
		if string(key) == LevelKey {
			hasLevel, err = CheckLevel(value)
		}
		return err
	})
	if err != nil {
		return nil, err
	}
	err = store.Scan(ctx, SpaceBans, []byte(StopKey), func(_, _ []byte) error {
		hasStop = true
		return nil
	})
	if err != nil || hasLevel && hasStop {
		return nil, err
	}
	stop := Op{Space: SpaceBans, Key: []byte(StopKey), Value: []byte{release.FormatLevel}}
	return []Op{stop, LevelOp()}, nil
}
