package shoal

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/shoalmq/shoal/internal/base/errs"
	"github.com/shoalmq/shoal/internal/store/kv"
	"github.com/shoalmq/shoal/topics"
)

// Storage stores sessions, wills and retained messages, so that they survive a restart. It is
// an ordered key-value store that is written in batches.
//
// Entries are grouped in Spaces. A Space is one session, for example, or all retained messages,
// and each batch changes a Space atomically. The broker decides what is stored and for how
// long; a driver only writes and reads bytes. A key and the name of a Space may each have up to
// 65,600 bytes. Package storage/storagetest tests an implementation.
//
// The broker calls Commit on one goroutine at a time, and Scan only while it starts. A
// [PagedStorage] and a [FencedStorage] are used differently. Implementations must allow concurrent
// calls in any case.
//
// Commit and Scan return the error of ctx if that has ended. An error that concerns one Space names
// it. A panic counts as an error of that call.
type Storage interface {
	// Commit applies ops in order, and returns when they are durable. The operations on one
	// Space are atomic: after a crash, either all of them are stored or none. The whole Commit
	// should be, if the store can do that: otherwise a broker without a cluster that is killed
	// during a Commit may lose a QoS 2 message, or deliver it twice. Commit must not keep ops, or
	// any slice in it, after it has returned.
	//
	// If Commit returns an error, it may have written some of the Spaces. The broker may then
	// repeat the whole call, which leads to the same state.
	Commit(ctx context.Context, ops []Op) error

	// Scan calls fn for each entry of space whose key is equal to or greater than from, in
	// ascending byte order. If from is nil, it starts with the first entry. key and value are valid
	// only until fn returns. value is never nil, even if it is empty. If fn returns an error, Scan
	// stops and returns that error unchanged.
	Scan(ctx context.Context, space string, from []byte, fn func(key, value []byte) error) error

	// Close releases the store. The broker calls it once, after the last Commit has returned.
	// Calls of Commit and Scan after Close return ErrStorageClosed.
	Close() error
}

// Op is one operation of a [Storage].Commit: it changes an entry of a Space, or deletes the
// Space.
//
//	Key  Value  meaning
//	set  set    store the entry; Value may be empty, but not nil
//	set  nil    delete the entry, if it exists
//	nil  nil    delete the whole Space
//
// A Key that is empty but not nil, and a Value without a Key, are invalid.
type Op struct {
	Space      string
	Key, Value []byte
}

// Check returns an error if the operation is invalid. Drivers call it for all operations of a
// Commit before they write anything.
func (op *Op) Check() error {
	switch {
	case op.Space == "":
		return errors.New("the space has no name")
	case op.Key == nil && op.Value != nil:
		return errors.New("value without a key")
	case op.Key != nil && len(op.Key) == 0:
		return errors.New("empty key")
	}
	return nil
}

// Opener is for authors of Storage drivers: an optional interface of a [Storage] that does its
// first I/O when the broker starts, and not when the Storage is made. Broker.Start calls Open once,
// before any other method, and returns its error.
type Opener interface {
	Open(ctx context.Context) error
}

// PagedStorage is for authors of Storage drivers: an optional interface of a [Storage] from which a
// broker may read while it runs. If Paged returns true, the broker keeps the backlogs of persistent
// sessions only in the store, and stores a body once for all of them. The nodes of a cluster need a
// [PagedFencedStorage] for that.
//
// Scan is then called at any time, also concurrently and during a Commit. It must pass everything
// from Commits that have returned, and should be cheap if fn stops it after the first entry.
type PagedStorage interface {
	// Paged gets the Storage that the broker uses. A driver returns true only if that is the driver
	// itself, so that a type which embeds it and replaces some methods is not paged by accident.
	// Such a type asks for paging with a Paged method of its own. If it has replaced Commit or
	// CommitFenced of a PagedFencedStorage, it must then replace CommitPaged too. The broker calls
	// only that method, also without a cluster. A type that changes the values, for example to
	// encrypt them, must change both Value and Body of a [PagedOp]. Scan returns the two as one.
	Paged(used Storage) bool
}

func isPaged(s Storage) bool {
	paged, ok := s.(PagedStorage)
	return ok && paged.Paged(s)
}

// PagedFencedStorage is for authors of Storage drivers: a [PagedStorage] that the nodes of a
// cluster share. If Paged returns true, any broker, also one without a cluster, calls CommitPaged
// in place of Commit and CommitFenced.
type PagedFencedStorage interface {
	FencedStorage
	PagedStorage

	// CommitPaged is CommitFenced for operations that can share bodies and delete ranges.
	CommitPaged(ctx context.Context, ops []PagedOp, fences map[string]Fence,
	) (stale []string, err error)
}

// PagedOp is one operation of a [PagedFencedStorage].CommitPaged. Without Body and End, it is an
// [Op].
type PagedOp struct {
	Space      string
	Key, Value []byte
	// Body is the rest of the value: Scan passes Value and Body as one. Many entries may have
	// equal Bodies, so the store should keep each only once.
	Body []byte
	// End makes the deletion of Key that of all entries from Key up to, but not including, End.
	End []byte
}

// PagedOps returns ops as operations for CommitPaged, with which a driver can implement Commit and
// CommitFenced.
func PagedOps(ops []Op) []PagedOp {
	return convertAll(ops, func(op Op) PagedOp {
		return PagedOp{Space: op.Space, Key: op.Key, Value: op.Value}
	})
}

// Check is like [Op.Check].
func (op *PagedOp) Check() error {
	switch {
	case op.Body != nil && op.Value == nil:
		return errors.New("body without a value")
	case op.End != nil && (op.Key == nil || op.Value != nil):
		return errors.New("end of a range in an operation that deletes no key")
	}
	return (&Op{op.Space, op.Key, op.Value}).Check()
}

// VolatileTeller is for authors of Storage drivers: an optional interface of a [PagedStorage].
// Volatile reports whether a crash of the store's server would lose confirmed data. While it
// returns true, the broker keeps the queues of sessions in memory too, except for the histories of
// streams. It is called often, and with locks held: it must not block or call the broker.
type VolatileTeller interface {
	Volatile() bool
}

// DegradedTeller is for authors of Storage drivers: an optional interface of a [PagedStorage] whose
// server has replicas. Degraded returns what is wrong and how to correct it while a failover could
// lose confirmed data, and otherwise "". The text is a problem of the [ClusterStatus]. Meanwhile
// the broker keeps copies of new messages as far as its memory allows, and the limits of the queues
// stay the same. Degraded is called often, and with locks held: it must not block or call the
// broker.
type DegradedTeller interface {
	Degraded() string
}

// FullTeller is for authors of Storage drivers: an optional interface of a [Storage] that has a
// limit, and keeps a reserve beyond it. While Full returns true, the broker refuses messages that
// it would have to store, and commits the small changes with which clients empty their queues. It
// calls Full after each Commit, and at least once a second while the answer is true.
type FullTeller interface {
	Full(ctx context.Context) bool
}

// RoomTeller is for authors of Storage drivers: an optional interface of a [Storage] that knows how
// near it is to its limit, such as one on a local disk. Room returns by how many bytes the store
// may grow before it uses its reserve. It is called like [FullTeller].Full. The broker accepts only
// messages that fit, together with those that it has not committed yet.
type RoomTeller interface {
	Room(ctx context.Context) int64
}

// DiskTeller is for authors of Storage drivers: an optional interface of a [Storage] on a local
// disk. DiskSpace returns the size of that file system and its free bytes, or 0 and 0 if they are
// unknown. The status and the metrics of a single broker show them.
type DiskTeller interface {
	DiskSpace() (total, free int64)
}

// MemoryTeller is for authors of Storage drivers: an optional interface of a [Storage] on a server
// with a limit of memory. FreeMemory returns about how many bytes are left there, or math.MaxInt64
// without a limit. It must not block. The default size of a queue follows the result.
type MemoryTeller interface {
	FreeMemory() int64
}

// StorageAdviser is for authors of Storage drivers: an optional interface of a [Storage] that can
// detect a bad configuration of its server, such as a Redis that evicts keys. When the store is
// open, the broker logs a warning for each text that Advice returns. It asks again every few
// seconds, and logs what is new, so Advice should do no I/O. A text says what is wrong and how to
// correct it.
type StorageAdviser interface {
	Advice() []string
}

// StorageWarner is for authors of Storage drivers: an optional interface of a [Storage] whose
// server can get into a state that needs an operator. The texts that Warnings returns are among the
// warnings of [ClusterStatus], for as long as it returns them. It must not block.
type StorageWarner interface {
	Warnings() []string
}

// SharedStorage is for authors of Storage drivers: an optional interface of a [Storage]. Shared
// reports whether several brokers can use the same data, as with Redis. Brokers in a cluster need a
// [FencedStorage] for that; [New] refuses other shared stores.
type SharedStorage interface {
	Shared() bool
}

// Fence is a number that grows with each new owner of a Space in a [FencedStorage] (a fencing
// token). Fences are compared by Epoch first and then by Step. The zero Fence is the smallest.
type Fence struct{ Epoch, Step uint64 }

// Compare returns -1 if f is less than g, 0 if they are equal, and 1 if f is greater.
func (f Fence) Compare(g Fence) int {
	return kv.Fence(f).Compare(kv.Fence(g))
}

// FencedStorage is for authors of Storage drivers: a [Storage] that all nodes of a cluster can
// share.
//
// In a cluster each session, and so its Space, belongs to one node at a time. When a session
// gets a new owner, the new owner writes with a greater [Fence]. The store refuses writes with
// a smaller one. Thus a node that has lost a session cannot overwrite the changes of the new
// owner, however late its writes arrive.
//
// The broker may call Scan of a FencedStorage at any time, not only while it starts.
type FencedStorage interface {
	Storage
	SharedStorage

	// CommitFenced is Commit for Spaces that can have several owners over time. fences has a
	// Fence for each such Space, by the name of the Space. For each of them the store performs
	// the following in one atomic step: if the Space has been written with a greater Fence, it
	// writes nothing and adds the name of the Space to stale. Otherwise it stores the Fence and
	// applies the operations.
	//
	// A Fence without operations is stored as well, and so excludes earlier owners. Spaces that
	// are not in fences are written as by Commit. A stale Space is not an error, and does not
	// prevent the others from being written.
	//
	// Calls for one Space with the same Fence come from one process, one after another. A call
	// that has returned an error may still be on its way to the store. If it arrives there
	// after a later call, it must change nothing.
	//
	// The store keeps the Fence of a Space for at least FenceTime after the Space was deleted
	// or became empty.
	CommitFenced(ctx context.Context, ops []Op, fences map[string]Fence) (stale []string, err error)

	// Spaces calls fn for each Space that has entries and whose name starts with prefix, in any
	// order. It may pass the same Space more than once. Spaces that are created or deleted during
	// the call may be passed or not. If fn returns an error, Spaces stops and returns that error
	// unchanged. fn may call any method.
	Spaces(ctx context.Context, prefix string, fn func(space string) error) error
}

// RunTeller is for authors of Storage drivers: an optional interface of a [FencedStorage] whose
// server may lose its last writes when it restarts, or when a replica takes over. Runs returns an
// identifier for each run of each server that accepts writes. If there is a new one, the nodes
// write their data again.
type RunTeller interface {
	Runs(ctx context.Context) ([]string, error)
}

// FailoverTeller is for authors of Storage drivers: an optional interface of a [RunTeller] that is
// a [VolatileTeller]. A new run of a volatile store may lack messages, so clients whose sessions
// no broker has in memory get Session Present 0. PromotedRuns returns the runs to which that does
// not apply, because their server has got its data as a replica.
type FailoverTeller interface {
	PromotedRuns(ctx context.Context) ([]string, error)
}

// ShardedStorage is for authors of Storage drivers: an optional interface of a [FencedStorage]
// whose Spaces are spread over servers that fail separately. A node of a cluster then commits to
// each shard by itself, concurrently, and a shard that is slow, full or unreachable affects only
// the sessions on it and the clients that publish to them.
//
// The answers may be out of date: a commit must reach its Spaces wherever they are. If a commit
// fails because of some Spaces alone, ShardOf may give these a name that Shards does not have. The
// node then writes the others without them.
type ShardedStorage interface {
	// Shards returns the names of the shards, which appear in the log, the status and the metrics.
	// It returns nil if the store has none, or is not open yet. Once it has returned names, it must
	// not return nil again. It must not block.
	Shards() []string
	// ShardOf returns the name of the shard that has a Space; "" only while Shards returns nil. It
	// is called often, and with locks held: it must not block or call the broker.
	ShardOf(space string) string
	// ShardFull is [FullTeller].Full for one shard.
	ShardFull(ctx context.Context, shard string) bool
	// ShardRun is [RunTeller].Runs for one shard. It returns "" if the shard does not tell.
	ShardRun(ctx context.Context, shard string) (string, error)
}

// Syncer is for authors of Storage drivers: an optional interface of a [FencedStorage] whose
// commits may return before they are on disk. For [DurabilityFsync], a node of a cluster calls Sync
// after the commit. Sync returns when the shard has all commits on disk that had returned before
// the call. shard is "" unless the store is a [ShardedStorage] with shards.
type Syncer interface {
	Sync(ctx context.Context, shard string) error
}

// FenceTime is how long a [FencedStorage] keeps the [Fence] of a Space that has no entries any
// more. A node that was suspended for longer could write to such a Space again.
const FenceTime = 24 * time.Hour

func isShared(s Storage) bool {
	shared, ok := s.(SharedStorage)
	return ok && shared.Shared()
}

// checkSharedStorage returns an error if a node of a cluster cannot use the Storage.
func checkSharedStorage(s Storage) error {
	if !isShared(s) {
		return fmt.Errorf("shoal: WithStorage: a %T cannot be shared by nodes, and a cluster stores sessions in its replicated log: "+
			"remove WithStorage, and set cluster.Config.Dir to keep the log on disk; or use a store that all nodes share, such as storage/redis; "+
			"to bring the sessions of this store along, restore a backup of it (docs/backup.md#from-a-single-broker-to-a-cluster)", s)
	}
	if _, ok := s.(FencedStorage); !ok {
		return fmt.Errorf("shoal: WithStorage: the nodes of a cluster can share a %T only if it is a FencedStorage, such as storage/redis; "+
			"or remove WithStorage, and set cluster.Config.Dir to keep the replicated log on disk", s)
	}
	return nil
}

// Durability says what the broker waits for before it acknowledges a message for a persistent
// session, or a change of such a session (guarantee 2 in docs/guarantees.md). A session is
// persistent if it outlives its connection.
//
// Every durability stores the same data in the same places. They differ in when the
// acknowledgement is sent, and therefore in which failures can lose acknowledged data.
type Durability uint8

const (
	// DurabilityDefault means that the next more general setting applies (see Durabilities). If
	// all of them are DurabilityDefault, DurabilityFsync applies to a node that keeps its sessions
	// in its own log on a disk, and DurabilityQuorum to all other brokers.
	DurabilityDefault Durability = iota
	// DurabilityMemory acknowledges when the data is in the memory of the node that has the
	// session. If that node fails or restarts, data that it acknowledged shortly before may be
	// lost.
	DurabilityMemory
	// DurabilityQuorum acknowledges when a majority of the cluster's nodes has the data where it
	// survives the end of the process, but not necessarily on disk. If a majority of the nodes
	// loses its power, whatever their disks had not written yet is lost, and QoS 2 messages may be
	// repeated. A broker without a cluster acknowledges when its Storage has the data.
	DurabilityQuorum
	// DurabilityFsync acknowledges when a majority of the cluster's nodes has the data on disk.
	// The nodes need a data directory for it (cluster.Config.Dir). With a shared store it also
	// waits for the disks of that store, if the driver is a [Syncer]. A broker without a cluster
	// acknowledges when its Storage has the data, as with DurabilityQuorum. Whether that is on disk
	// depends on the driver: storage/disk always waits for the disk.
	DurabilityFsync
)

// String returns the name of a durability.
func (d Durability) String() string {
	switch d {
	case DurabilityDefault:
		return "default"
	case DurabilityMemory:
		return "memory"
	case DurabilityQuorum:
		return "quorum"
	case DurabilityFsync:
		return "fsync"
	}
	return fmt.Sprintf("Durability(%d)", uint8(d))
}

// ParseDurability returns the Durability with the given name: "memory", "quorum", "fsync" or
// "default". The empty string means DurabilityDefault.
func ParseDurability(name string) (Durability, error) {
	if name == "" {
		return DurabilityDefault, nil
	}
	for d := DurabilityDefault; d <= DurabilityFsync; d++ {
		if d.String() == name {
			return d, nil
		}
	}
	return 0, errs.Invalidf("shoal: durability %q is unknown; use memory, quorum or fsync", name)
}

// Durabilities say which Durability applies to which message. The most specific setting that is
// not DurabilityDefault wins, in this order:
//
//  1. Message.Durability, for messages that the application publishes
//  2. Topics, by the TopicName of the message
//  3. Listeners, by the listener to which the publisher is connected
//  4. Broker
//
// For changes of a session other than messages, such as subscriptions, Listeners and Broker
// apply. If one of these is DurabilityFsync, a node syncs all that it writes to the replicated log,
// except messages with a weaker durability.
//
// In a cluster the node to which the publisher is connected decides. The nodes should have the
// same settings, but do not need to.
type Durabilities struct {
	Broker Durability
	// Listeners has the URL that was given to WithListen as its key, or the address of a
	// net.Listener that was given to WithListener.
	Listeners map[string]Durability
	// Topics has the first levels of a TopicName as its key: "telemetry/raw" applies to the
	// topic "telemetry/raw" and to all topics below "telemetry/raw/". The longest matching key
	// wins.
	Topics map[string]Durability
}

// WithDurability sets what the broker waits for before it acknowledges a message. For the default,
// see [DurabilityDefault].
func WithDurability(d Durabilities) Option { return func(c *config) { c.durabilities = d } }

// WithWriteDelay sets how long a broker without a cluster buffers changes that nobody is waiting
// for before it writes them to its [Storage]. The default is 5 s, which reduces wear on flash
// memory. With a negative delay it writes them at once.
//
// Such changes are retained QoS 0 messages, messages with DurabilityMemory, and the record that a
// subscriber has acknowledged a message. If the process is killed, the first two kinds may be lost,
// and a QoS 1 message may be delivered again. They are written earlier when 1 MiB has collected,
// with any change that somebody waits for, and by [Broker.Shutdown].
func WithWriteDelay(d time.Duration) Option { return func(c *config) { c.writeDelay = d } }

// all calls fn with every setting and its name.
func (d *Durabilities) all(fn func(where string, d Durability)) {
	fn("Broker", d.Broker)
	for name, v := range d.Listeners {
		fn("Listeners["+name+"]", v)
	}
	for topic, v := range d.Topics {
		fn("Topics["+topic+"]", v)
	}
}

// validate checks the settings. listeners are the names of all listeners; cl is nil without a
// cluster.
func (d *Durabilities) validate(listeners []string, cl Cluster) error {
	var errs []error
	d.all(func(where string, v Durability) {
		switch {
		case v > DurabilityFsync:
			errs = append(errs, fmt.Errorf("shoal: WithDurability: %s is %v, which does not exist; use one of the constants", where, v))
		case v == DurabilityFsync && cl != nil && !cl.Stable():
			errs = append(errs, fmt.Errorf("shoal: WithDurability: %s is fsync, and this node's log is in memory: give the cluster a directory (cluster.Config.Dir); for stateless replicas, keep the default and let the store sync, as Redis does with appendfsync always", where))
		}
	})
	for name := range d.Listeners {
		errs = append(errs, knownListener("WithDurability", name, listeners))
	}
	for topic := range d.Topics {
		if err := topics.ValidateName(topic); err != nil || strings.HasSuffix(topic, "/") {
			errs = append(errs, fmt.Errorf("shoal: WithDurability: Topics has %q; name whole levels without wildcards, such as \"telemetry/raw\"", topic))
		}
	}
	return errors.Join(errs...)
}
