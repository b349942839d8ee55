// Package redis implements [shoal.Storage] with a single Redis server, Redis Sentinel or Redis
// Cluster, through github.com/redis/rueidis.
//
//	b, err := shoal.New(shoal.WithStorage(redis.Open("redis://127.0.0.1:6379/0")), …)
//
// It is the driver for clusters whose nodes keep sessions in a common store; see below.
//
// The URL selects the kind of server: one server (rediss:// with TLS), one server through a Unix
// socket, Sentinel with the addresses of the sentinels, or Redis Cluster with some of its servers:
//
//	redis://user:password@host:6379/0
//	unix:///path/to/socket
//	redis://host:26379?master_set=mymaster&addr=host2:26379
//	redis://host:6379?addr=host2:6379&addr=host3:6379
//
// The user, the password and rediss:// are for the data servers. For sentinels, add the parameters
// sentinel_username, sentinel_password and sentinel_tls=true. With TLS, all certificates must be
// valid for the host in the URL. Write /, ?, #, & and % in a password as %2F, %3F, %23, %26 and
// %25.
//
// Each broker or cluster needs its own prefix for its keys ([WithPrefix]) if several use the
// same database.
//
// While the server is unreachable, Commit and Scan return errors, and the broker refuses what
// it would have to store. The client reconnects by itself, and follows the primary after a
// failover, also behind one address.
//
// # Servers and commands
//
// The package needs Redis 6.2 or later, or Valkey; docs/redis.md has a table of other servers. A
// user with "+@all -@dangerous +info +bgrewriteaof" for the keys with the prefix is enough. The
// commands are:
//
//   - always: HELLO, PING, SELECT, EVAL, EVALSHA, GET, SET, EXISTS, UNLINK, HSET, HDEL, HMGET,
//     ZADD, ZREM, ZRANGEBYLEX and SCAN
//   - with a Redis Cluster: CLUSTER SLOTS (with Redis 6, add +cluster|slots), CLUSTER SHARDS
//     and ASKING
//   - with Sentinel: ROLE on the data servers (add +role), and SENTINEL and SUBSCRIBE on the
//     sentinels
//   - optional: CONFIG GET or INFO to check the settings, and INFO to notice each restart of a
//     server. Without INFO, a cluster notices only restarts that have lost data. BGREWRITEAOF,
//     without which a crash can leave a partial write in the server's file. RENAME, without which
//     the end of a session with a long backlog blocks the server until all its bodies are deleted.
//     WAIT and WAITAOF, without which nothing waits for replicas or disks.
//
// [Store.Open] refuses a server that forbids scripts, limits the number of their arguments, or lets
// them use only the keys that they declare.
//
// # Durability
//
// A Commit is as durable as the configuration of the server makes it. Run CONFIG SET appendonly
// yes, and only then add that setting to the configuration file; otherwise a restart would ignore
// the existing snapshot. Set appendfsync to always if a crash of the server's machine must not lose
// anything.
//
// A Commit also waits for all replicas that are up ([WithReplicas]), so that a failover of Sentinel
// or Redis Cluster loses nothing. If a replica has not answered for two seconds, commits go on
// without it until it is back. For [shoal.DurabilityFsync], the nodes of a cluster call
// [Store.Sync]. A single broker waits for replicas too, but never calls Sync.
//
// [Store.Open] checks the configuration. It returns [ErrEvicts] unless maxmemory-policy is
// noeviction or starts with volatile-, or [WithEviction] is set. The broker logs a warning if the
// server does not write to disk, has only snapshots, has an appendfsync other than always, does not
// reveal its configuration, or has replicas and refuses WAIT.
//
// A Store asks a server that has started from its append-only file to rewrite that file, because a
// crash may have left a partial write in it. If the server refuses, the broker's status warns.
//
// If the server loses its data while a cluster runs, for example because it was restarted
// without its files, the nodes notice this within two seconds, log it, and write their
// sessions, retained messages and bans again. They do the same after each restart and each
// failover, since the last writes may be missing. So does a single broker. Backlogs that were only
// in Redis are lost; see below.
//
// # Backlogs
//
// A Store is a [shoal.PagedFencedStorage]: the messages for a client that is offline or has fallen
// behind are kept only in Redis. They are kept in memory too if [WithQueuesInMemory] is set, or if
// the Store is [Store.Volatile]. A server without an append-only file is volatile even if it has
// replicas, unless [WithManaged] is set. A node of a cluster keeps them in memory too while its
// queues are smaller than 32 MiB, and otherwise for a few seconds or until it has written 16 MiB
// more, so that it can write them again. While a primary lacks a replica, the Store is
// [Store.Degraded], and brokers keep copies of new messages as far as their memory allows.
//
// A body of 256 bytes or more is stored once for all sessions that wait for it. If the nodes of a
// cluster share a Redis Cluster, it is stored with each session instead. When a session ends, its
// bodies are deleted a thousand at a time, so the memory returns a little later.
//
// When the server reaches its maxmemory, messages that must be stored are refused, and clients can
// still connect and empty their queues. To allow that, a Store keeps writing beyond maxmemory. When
// a broker has written 64 MiB beyond the limit, it also refuses new persistent sessions and
// subscriptions.
//
// # Sharing a store in a cluster
//
// A Store is a [shoal.FencedStorage]. If all nodes of a cluster have a Store with the same URL
// and prefix, persistent sessions are stored in Redis with their subscriptions and messages.
// The replicated log then contains only which node has which session, and the routes. The nodes
// do not need cluster.Config.Dir: if all of them are lost, a new cluster continues with the
// data in Redis, including retained messages, wills and bans.
//
// A node that the cluster has evicted cannot overwrite the data of its successor, because each
// write contains a fencing token that Redis checks.
//
// While Redis is unreachable:
//
//   - Messages for persistent sessions wait for five seconds. Then they are refused with
//     Implementation specific error (0x83) in MQTT 5, or by closing the connection in MQTT 3.
//   - Clients with persistent sessions cannot connect; they get Server unavailable.
//   - QoS 0 messages, and sessions that end with their connection, are not affected.
//   - A node that starts joins the cluster, and connects to Redis later.
//   - If a node is lost, its sessions become available on another node when Redis is back.
//     Until then, messages from other nodes wait for them.
//
// A Store is a [shoal.ShardedStorage]: with a Redis Cluster, this applies to each shard by itself,
// and slots may be moved at any time. Set cluster-require-full-coverage to no. docs/redis.md has
// the details.
//
// When a cluster starts, it scans all keys of the database. Each Store also does so twice a day, to
// delete what ended sessions have left behind. If your database has many millions of other keys,
// use a separate one for Shoal.
//
// # A node that fails
//
// The other nodes read its sessions in the background. A session is read first if its client
// returns or a message is for it, and only that client or publisher waits. Sessions with a will or
// a shared subscription are read at once, and other clients wait for that.
//
// # A shard that is slow, full or down
//
// A message that has waited before it was refused may still arrive. The failure affects more than
// the sessions on the shard in these cases:
//
//   - Retained messages are stored on one shard. So are wills, bans, tables and the locks for the
//     QoS 2 messages of shared groups. Each kind fails with its shard, and all kinds wait if the
//     node that writes them changes meanwhile.
//   - The messages of a shared group may be refused while a member is on that shard.
//   - A backup fails if it must read a backlog from there, and a new cluster waits for all shards.
//   - If a node fails too, lists of clients fail until all its sessions are read. If one of them
//     has a will or a shared subscription on that shard, its other sessions wait too.
//   - If more than 4,096 messages from one node to another wait for the shard, later
//     acknowledgements wait with them. If 64 MiB wait, the node stops reading from its publishers.
//
// While a slot moves, the messages for its sessions wait, and are refused only after five seconds.
//
// # A new primary
//
// A Store keeps one more connection to each server, and asks for its role twice a second. A replica
// counts again about a second after it has caught up and answers within 250 ms. If an address moves
// and the old server stays a primary, some nodes may go on using it. A session that passes to one
// of them in a failover is then outdated.
//
// A stateless replica (cluster.Config.Disposable) that has lost its majority does not create a new
// cluster for five minutes if its primary has lost all replicas, because a majority may be working
// with another primary. A user without INFO cannot tell that from a new primary, and waits too. If
// the other machines are gone permanently, start a replica with WithReplicas(0).
//
// If Redis is restored to a copy from the time of an earlier cluster, the nodes wait up to ten
// seconds to make sure that the earlier cluster has ended.
//
// # Partial writes
//
// After a crash, a partial write can delete stored messages or damage a session. From Redis 7 on,
// the rewrite that a Store asks for prevents that. The risk remains in these cases, which
// aof-load-truncated no rules out if it is set before the crash:
//
//   - The Store may not ask for the rewrite.
//   - Redis restarts before the rewrite has ended, and it is Redis 6.2, another program has written
//     first, or a snapshot has delayed the rewrite. So give Shoal a Redis of its own.
//   - Redis has aof-use-rdb-preamble no, and its file has never been rewritten.
package redis
