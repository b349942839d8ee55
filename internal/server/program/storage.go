package program

import (
	"cmp"
	"fmt"
	"net"
	"net/url"
	"path/filepath"
	"strconv"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/internal/base/redact"
	"github.com/shoalmq/shoal/internal/server/config"
	"github.com/shoalmq/shoal/storage/badger"
	"github.com/shoalmq/shoal/storage/disk"
	"github.com/shoalmq/shoal/storage/redis"
)

// The values of the key storage.
const (
	storeMemory = "memory"
	storeDisk   = "disk"
	storeBadger = "badger"
	storeRedis  = "redis"
)

// fileIn has the name of a single broker's store in its directory for data.
var fileIn = map[string]string{storeDisk: config.DiskStore, storeBadger: config.BadgerStore}

// redisStore returns the store in Redis, and its URL without the password, for the log.
func redisStore(l *config.Loaded) (store *redis.Store, where string) {
	var options []redis.Option
	if l.StorageURL == "" || l.Given("redis.prefix") {
		options = append(options, redis.WithPrefix(l.Redis.Prefix+":"))
	}
	if l.Redis.QueuesInMemory {
		options = append(options, redis.WithQueuesInMemory())
	}
	if l.Redis.Managed {
		options = append(options, redis.WithManaged())
	}
	if l.Redis.Eviction {
		options = append(options, redis.WithEviction())
	}
	if l.Given("redis.replicas") {
		options = append(options, redis.WithReplicas(l.Redis.Replicas))
	}
	if l.StorageURL != "" {
		return redis.Open(l.StorageURL, options...), redact.URL(l.StorageURL)
	}
	o := l.Redis.Options
	u := url.URL{Scheme: "redis", Host: o.Addr, Path: "/" + strconv.Itoa(o.DB)}
	if _, _, err := net.SplitHostPort(o.Addr); err != nil {
		u.Host = net.JoinHostPort(o.Addr, "6379")
	}
	if o.Username != "" || o.Password != "" {
		u.User = url.UserPassword(o.Username, o.Password)
	}
	return redis.Open(u.String(), options...), u.Redacted()
}

// singlePath returns the path of a single broker's store, if that is on the disk.
func singlePath(l *config.Loaded, dir string) string {
	if l.StoragePath != "" {
		return l.StoragePath
	}
	return filepath.Join(dir, fileIn[l.Storage])
}

// singleStorage returns the store of a single broker, and a description for the log. The store is
// nil if the data is only in memory. dir is the directory for data.
func singleStorage(l *config.Loaded, dir string) (store shoal.Storage, where string) {
	path := singlePath(l, dir)
	switch l.Storage {
	case storeDisk, storeBadger:
		return localStore(l, l.Storage, path), l.Storage + ", " + path
	case storeRedis:
		return redisStore(l)
	}
	return nil, "memory: sessions and retained messages are lost when the program ends"
}

// localStore returns a store of the kind storeDisk or storeBadger.
func localStore(l *config.Loaded, kind, path string) shoal.Storage {
	switch {
	case kind == storeBadger && l.AcceptLoss:
		return badger.Open(path, badger.WithAcceptLoss())
	case kind == storeBadger:
		return badger.Open(path)
	case l.AcceptLoss:
		return disk.Open(path, disk.WithAcceptLoss())
	}
	return disk.Open(path)
}

// logDir returns the directory of a node's replicated log, if that is on the disk.
func logDir(l *config.Loaded, dir string) string {
	return cmp.Or(l.Cluster.RaftDir, filepath.Join(dir, l.Cluster.NodeName, "raft"))
}

// clusterStorage returns the store that the nodes of a cluster share, the directory of the node's
// replicated log, and a description for the log. The store is nil if the sessions are in the
// replicated log. ownDir is empty if the replicated log is only in memory. dir is the directory for
// data.
func clusterStorage(l *config.Loaded, dir string) (store shoal.Storage, ownDir, where string) {
	ownDir = logDir(l, dir)
	switch l.Storage {
	case storeMemory:
		return nil, "", "the replicated log, in memory: a node that restarts copies it from the others"
	case storeRedis:
		store, where = redisStore(l)
		if l.Cluster.Disposable {
			return store, "", where + ", which all replicas share"
		}
		return store, ownDir, fmt.Sprintf("%s, which all nodes share, and the replicated log, in %s",
			where, ownDir)
	}
	return nil, ownDir, "the replicated log, in " + ownDir
}
