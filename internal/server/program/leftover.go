package program

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/internal/base/clusterapi"
	"github.com/shoalmq/shoal/internal/server/config"
	"github.com/shoalmq/shoal/internal/store/kv/diskstore"
)

// A directory for data may hold what the program does not use with its present settings: the store
// of a single broker that has become a node or has another storage, or the log of a former node.

// takenSuffix ends the name of a file beside a store whose data has been restored elsewhere.
const takenSuffix = ".restored"

// leftBehind describes the data in dir that is not used, each with the step that brings it along.
// It leaves out the logs beside a node, because the other nodes may share the directory.
func (a *App) leftBehind(dir string) (notes []string) {
	if dir == "" || a.Cluster.Witness {
		return nil
	}
	user := "this broker"
	if a.IsNode {
		user = "node " + a.Cluster.NodeName
	}
	for _, kind := range []string{storeDisk, storeBadger} {
		path := filepath.Join(dir, fileIn[kind])
		if storeKind(path) == "" || a.usesStore(dir, path) || exists(path+takenSuffix) ||
			config.SameFile(path, a.Restore) {
			continue
		}
		notes = append(notes, fmt.Sprintf("%s does not use the users, sessions and retained messages "+
			"that a single broker has left in %s: start it once with -restore %[2]s to bring them "+
			"along, or move that away", user, path))
	}
	if a.IsNode {
		return notes
	}
	for _, log := range a.logs(dir) {
		notes = append(notes, fmt.Sprintf("this broker does not use the users, sessions and "+
			"retained messages that the node %s of a cluster has left in %s: start it with the "+
			"keys of its cluster again, or move that directory away and restore a backup of the "+
			"cluster",
			log.Node, log.Dir))
	}
	return notes
}

// logs returns the replicated logs in dir, and those that cluster.raft-dir would name if this node
// had another name.
func (a *App) logs(dir string) []clusterapi.LogDir {
	logs := slices.Concat(clusterapi.LogsIn(dir, "raft"), clusterapi.LogsIn(dir, ""),
		clusterapi.LogsOfOtherNames(a.Cluster.RaftDir, a.Cluster.NodeName))
	slices.SortFunc(logs, func(a, b clusterapi.LogDir) int { return strings.Compare(a.Dir, b.Dir) })
	return slices.Compact(logs)
}

// checkIgnored returns an error if a single broker, or a cluster that this node creates, would
// start empty although dir has data.
func (a *App) checkIgnored(ctx context.Context, dir string) error {
	if dir == "" || a.Storage == storeMemory || a.Cluster.Disposable || a.hasOwnFiles(dir) {
		return nil
	}
	notes := a.leftBehind(dir)
	if a.IsNode {
		for _, log := range a.logs(dir) {
			notes = append(notes, fmt.Sprintf("%s has the data of a cluster: use -node-name %s if "+
				"this node was renamed; to join that cluster, start its nodes and name them in "+
				"-members; for a new cluster, use another -data-dir or move that directory away",
				log.Dir, log.Node))
		}
	}
	if len(notes) == 0 || a.mayHaveDataInRedis(ctx) {
		return nil
	}
	what := "this broker does not start empty"
	if a.IsNode {
		what = "node " + a.Cluster.NodeName + " does not create an empty cluster"
	}
	return fmt.Errorf("%s beside data that it would ignore\n%s", what, strings.Join(notes, "\n"))
}

// hasOwnFiles reports whether the store of this broker, or the log of this node, is on the disk.
func (a *App) hasOwnFiles(dir string) bool {
	if a.IsNode {
		return clusterapi.HasLog(logDir(a.Loaded, dir))
	}
	return fileIn[a.Storage] != "" && storeKind(singlePath(a.Loaded, dir)) != ""
}

// mayHaveDataInRedis reports whether the program uses a Redis that has data. If the program does
// not ask Redis, as a witness or for -check, the answer is yes.
func (a *App) mayHaveDataInRedis(ctx context.Context) bool {
	if a.Storage != storeRedis {
		return false
	}
	if a.Cluster.Witness || a.Command != config.ServeCommand {
		return true
	}
	store, _ := redisStore(a.Loaded)
	defer func() { _ = store.Close() }() // errors do not matter after reading
	found := errors.New("found")
	err := store.Open(ctx)
	if err == nil {
		err = store.Spaces(ctx, "", func(string) error { return found })
	}
	if err != nil && !errors.Is(err, found) {
		a.Log.Warn("Redis does not tell whether it has data, and counts as empty", "error", err)
	}
	return errors.Is(err, found)
}

func exists(path string) bool {
	_, err := os.Stat(path)
	return err == nil
}

// usesStore reports whether path is the store of this program, whose directory for data is dir.
func (a *App) usesStore(dir, path string) bool {
	if a.IsNode || fileIn[a.Storage] == "" {
		return false
	}
	return config.SameFile(singlePath(a.Loaded, dir), path)
}

// storeKind returns the storage of a single broker that has written path, or "" if none has.
func storeKind(path string) string {
	info, err := os.Stat(path)
	switch {
	case err != nil:
		return ""
	case !info.IsDir() && isBoltFile(path):
		return storeDisk
	case exists(filepath.Join(path, "KEYREGISTRY")):
		return storeBadger
	}
	entries, _ := os.ReadDir(diskstore.Locate(path)) // a file has none
	for _, e := range entries {
		if ok, _ := filepath.Match("MANIFEST-*", e.Name()); ok {
			return storeDisk
		}
	}
	return ""
}

// isBoltFile reports whether a file is the store of a release that used bbolt.
func isBoltFile(path string) bool {
	f, err := os.Open(path)
	if err != nil {
		return false
	}
	defer func() { _ = f.Close() }() // errors do not matter after reading
	const offset, magic = 16, "\xed\xda\x0c\xed"
	start := make([]byte, len(magic))
	_, err = f.ReadAt(start, offset)
	return err == nil && string(start) == magic
}

// forgetTaken records that the broker uses its store again, which may then get new data.
func (a *App) forgetTaken(dir string) error {
	if fileIn[a.Storage] == "" {
		return nil
	}
	if err := os.Remove(singlePath(a.Loaded, dir) + takenSuffix); !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return nil
}

// restoreStore adds the data of a single broker's store to that of the program, by way of a backup.
// For data, see restore.
func (a *App) restoreStore(ctx context.Context, data func() ([]shoal.Option, error)) error {
	path := filepath.Clean(a.Restore)
	switch {
	case a.usesStore(a.dir, path):
		a.Log.Info("the broker uses the store that the key restore names; the key can be removed",
			"store", path)
		return nil
	case exists(path + takenSuffix):
		a.Log.Info("the store was restored at an earlier start; the key restore can be removed",
			"store", path, "to_repeat_it_delete", path+takenSuffix)
		return nil
	}
	a.Log.Info("restoring a store; the listeners open afterwards", "store", path)
	f, err := os.CreateTemp(a.dir, "restore-*.tmp")
	if err != nil {
		return err
	}
	_ = os.Remove(f.Name()) // so that a crash leaves nothing; Windows refuses it
	defer func() { _ = errors.Join(f.Close(), os.Remove(f.Name())) }()
	store := localStore(a.Loaded, storeKind(path), path)
	err = a.withBroker(ctx, []shoal.Option{shoal.WithStorage(store)}, func(b *shoal.Broker) error {
		_, err := b.Backup(ctx, f, shoal.BackupOptions{})
		return err
	})
	if err != nil {
		return err
	}
	if _, err := f.Seek(0, io.SeekStart); err != nil {
		return err
	}
	opts, err := data()
	if err != nil {
		return err
	}
	s, err := a.restoreInto(ctx, f, opts, shoal.BackupOptions{KeepSessions: true})
	if err != nil {
		return err
	}
	a.Log.Info("the store was restored", "contents", s.Names, "messages", s.Messages,
		"retained", s.Retained)
	return writeSynced(path+takenSuffix, "The data of "+filepath.Base(path)+" has been restored.\n")
}
