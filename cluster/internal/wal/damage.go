package wal

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"

	"github.com/hashicorp/raft"
)

// A node whose data is damaged may have lost entries that it has acknowledged, or votes that it has
// cast. It moves all its data aside and starts without any, except for its term and the identity of
// its cluster, if these can be read. The other nodes send it everything again. Until that is
// complete, it neither votes nor becomes a candidate. Otherwise its vote could elect a node without
// an entry that was committed by this node and another one.
//
// A node that is the only voter does not do this, because no other node could send it the data.

const (
	// damagedDir is the directory for damaged files. It contains those of the last damage.
	damagedDir = "damaged"
	// RebuildFile exists while a node is being rebuilt, even after a restart. Its text explains
	// this to the operator.
	RebuildFile = "REBUILD"
	// catchingUpFile is an empty file. It exists while the log may lack entries that the node has
	// acknowledged. Without it, the log would seem complete after another restart.
	catchingUpFile = "catching-up"
)

// damageError is the error for a file that does not contain what was written.
type damageError struct{ file, what string }

func (d *damageError) Error() string { return fmt.Sprintf("%s is damaged: %s", d.file, d.what) }

// ErrDamaged is the error of a node that cannot start because its data is damaged, and no other
// node can send the data again.
var ErrDamaged = errors.New("raftlog: damaged data, and no other node has it")

// isRebuilding reports whether the node with the files in dir is being rebuilt.
func isRebuilding(dir string) bool {
	_, err := os.Stat(filepath.Join(dir, RebuildFile))
	return err == nil
}

// MarkRebuilt records in dir that the node has copied all data again.
func MarkRebuilt(dir string) error {
	if err := os.Remove(filepath.Join(dir, RebuildFile)); err != nil {
		return err
	}
	return syncDir(dir)
}

const rebuildText = `Data in this directory was damaged:
%s
It is now in the directory "damaged". This node copies everything from the other nodes of its
cluster, and does not vote until that is complete. Then it removes this file.

If the cluster has no majority without this node, and the nodes that are missing cannot be brought
back: stop this node, delete this file, and start the node again. It then votes after it has seen
no leader for ten seconds, or for a minute if another voter is missing. Data that only this node and
a lost node had is lost in that case.
`

// quarantine moves the files of a node in dir aside, and writes what is needed for rebuilding. v is
// nil if the votes are damaged.
func quarantine(dir, node string, v *votes, d *damageError) error {
	if isSoleVoter(dir, node) {
		return fmt.Errorf("%w: %w; restore %s from a backup, or empty it to start with nothing",
			ErrDamaged, d, dir)
	}
	text := fmt.Sprintf(rebuildText, d)
	if err := writeDurably(filepath.Join(dir, RebuildFile), []byte(text)); err != nil {
		return err
	}
	if err := syncDir(dir); err != nil { // the file must be there before any data is gone
		return err
	}
	if err := os.RemoveAll(filepath.Join(dir, damagedDir)); err != nil {
		return err
	}
	for _, name := range []string{
		logDir, snapshotsDir, votesFile, boltFile, backlogFile, badBacklogFile,
	} {
		if name == votesFile && v != nil {
			continue
		}
		if err := moveToDamaged(dir, name); err != nil && !errors.Is(err, os.ErrNotExist) {
			return err
		}
	}
	if v != nil {
		if err := v.lower(0); err != nil {
			return err
		}
	}
	return syncDir(dir)
}

// moveToDamaged moves a file to the directory for damaged files. name has the elements of its path
// in dir.
func moveToDamaged(dir string, name ...string) error {
	from, to := dir, filepath.Join(dir, damagedDir)
	for i, n := range name {
		if err := os.MkdirAll(to, 0o700); err != nil {
			return err
		}
		from, to = filepath.Join(from, n), filepath.Join(to, n)
		if i == len(name)-1 {
			return os.Rename(from, to)
		}
	}
	return nil
}

func writeDurably(path string, b []byte) error {
	f, err := os.OpenFile(path, os.O_WRONLY|os.O_CREATE|os.O_TRUNC, 0o600)
	if err != nil {
		return err
	}
	_, err = f.Write(b)
	if err == nil {
		err = f.Sync()
	}
	return errors.Join(err, f.Close())
}

// isSoleVoter reports whether a node is the only voter in the last configuration that can be read
// in dir. If another one is, that one has everything: it continued alone when this node stopped.
func isSoleVoter(dir, node string) bool {
	var last raft.Configuration
	at := uint64(0)
	files, _ := segmentFiles(filepath.Join(dir, logDir)) // files that cannot be read are ignored
	for _, name := range files {
		b, err := os.ReadFile(filepath.Join(dir, logDir, name))
		if err != nil {
			continue
		}
		// The indexes of entries after damage are not known, but their order is.
		for next := findRecord(b); next >= 0; {
			n, _ := checkRecord(b[next:]) // cannot fail, since findRecord has checked the record
			var log raft.Log
			if readLogRecord(b[next+recordHeader:next+n],
				&log) == nil && log.Type == raft.LogConfiguration {
				last = decodeConfiguration(log.Data, last)
				at = max(at, 1)
			}
			b = b[next+n:]
			next = findRecord(b)
		}
	}
	if at == 0 {
		last = snapshotConfiguration(dir)
	}
	voters := slices.DeleteFunc(last.Servers, func(s raft.Server) bool {
		return s.Suffrage != raft.Voter
	})
	return len(voters) == 1 && string(voters[0].ID) == node
}

// decodeConfiguration returns the configuration in an entry, or otherwise if there is none. raft
// itself panics if it cannot decode one.
func decodeConfiguration(b []byte, otherwise raft.Configuration) (c raft.Configuration) {
	defer func() {
		if recover() != nil {
			c = otherwise
		}
	}()
	return raft.DecodeConfiguration(b)
}

// asDamage returns the damage in an error, nil if there is none.
func asDamage(err error) *damageError {
	var d *damageError
	errors.As(err, &d)
	return d
}

// isCatchingUp reports whether the node with the files in dir had not caught up when it ended.
func isCatchingUp(dir string) bool {
	_, err := os.Stat(filepath.Join(dir, catchingUpFile))
	return err == nil
}

// MarkCatchingUp records in dir that the log may lack acknowledged entries, so that the next Open
// sets MayLackEntries too.
func MarkCatchingUp(dir string) error {
	return errors.Join(writeDurably(filepath.Join(dir, catchingUpFile), nil), syncDir(dir))
}

// ClearCatchingUp removes the mark of MarkCatchingUp.
func ClearCatchingUp(dir string) error { return os.Remove(filepath.Join(dir, catchingUpFile)) }
