package postgres

import (
	"bytes"
	"context"
	"crypto/sha256"
	"crypto/subtle"
	"encoding/binary"
	"encoding/hex"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/jackc/pgx/v5"
)

// The table of keys says which messages a bridge has written. The IDs of messages that follow each
// other differ only in their last bits, so one row has a block of 64 IDs, with a bit for each.
// The ID of a message with a key is a hash, and so has a row of its own.
//
// Writing a block locks its row. So if a node that has lost the session still writes a batch, and
// its successor writes it too, one waits for the other and then finds the bits set.
//
// Keys belong to the table of messages for which they were written, so that the same messages can
// be written to a new table. A table is known by its OID, which changes when the table is created
// again. A hash of the OID is the mask of that table, with which its blocks are changed by XOR.
//
// Release 0.11 writes blocks without a mask, whatever the table is. So one table of each bridge has
// no mask, and shares its keys with that release in an upgrade or a downgrade. A further row
// records for each table which kind it is. That row has the bridge's name with tablesSuffix, so no
// release prunes it.

const (
	keysName     = "shoal_keys"
	tablesSuffix = "@tables"
)

const (
	createKeys = `CREATE TABLE IF NOT EXISTS %[1]s (
	bridge text, block uuid, ids bigint NOT NULL, earlier bigint NOT NULL DEFAULT 0,
	time timestamptz NOT NULL DEFAULT now(), PRIMARY KEY (bridge, block));
CREATE INDEX IF NOT EXISTS shoal_keys_time ON %[1]s (bridge, time)`

	// recordTable decides once whether the table $3 has no mask, and returns that. The first table
	// gets the keys without a mask, unless they cannot all be its own: it is empty, or it was
	// created by a later transaction than the oldest key. The user may not be allowed to read the
	// table, so only the catalog is asked.
	recordTable = `WITH oldest AS (
	SELECT age(xmin) AS age FROM %[1]s WHERE bridge = $1 ORDER BY time LIMIT 1)
INSERT INTO %[1]s AS k (bridge, block, ids)
SELECT $2::text, $4::uuid, (NOT EXISTS (SELECT FROM %[1]s WHERE bridge = $2 AND ids = 1) AND (
	NOT EXISTS (SELECT FROM oldest) OR
	EXISTS (SELECT FROM pg_class WHERE oid = $3
		AND (relkind <> 'r' OR relhassubclass OR pg_relation_size(oid) > 0)) AND
	NOT EXISTS (SELECT FROM pg_depend d, oldest
		WHERE d.classid = 'pg_class'::regclass AND d.objid = $3
			AND d.refclassid = 'pg_namespace'::regclass
			AND age(d.xmin) BETWEEN 0 AND oldest.age - 1)
	))::int
ON CONFLICT (bridge, block) DO UPDATE SET ids = k.ids
RETURNING ids = 1`

	// claimKeys sets bits, and returns those that were set earlier. It leaves the time alone unless
	// that is old, because a change of an indexed column makes an update dearer.
	claimKeys = `WITH claimed AS (
	INSERT INTO %s AS k (bridge, block, ids)
	SELECT $1::text, * FROM unnest($2::uuid[], $3::bigint[])
	ON CONFLICT (bridge, block) DO UPDATE SET earlier = k.ids, ids = k.ids | excluded.ids,
		time = CASE WHEN k.time < now() - interval '1 hour' THEN now() ELSE k.time END
	RETURNING block, earlier)
SELECT block, earlier FROM claimed WHERE earlier <> 0`

	pruneKeys = `DELETE FROM %[1]s WHERE bridge = $1 AND block = ANY (ARRAY(
	SELECT block FROM %[1]s WHERE bridge = $1
		AND time < now() - interval '1 hour' - make_interval(secs => $2) LIMIT %[2]d))`
)

const (
	// pruneInterval is the time between deletions, and before the first one on a connection. After
	// an outage of any length, the repetitions come within that time.
	pruneInterval = 10 * time.Minute
	pruneRows     = 10_000
)

// keys is the table of keys, as one bridge uses it.
type keys struct {
	name   string // quoted
	bridge string
	window time.Duration // see Config.DedupWindow
	due    time.Time     // of the next deletion
	mask   block         // of the table of messages
}

// prepare creates the table if it does not exist, in the schema of the table of messages.
func (k *keys) prepare(ctx context.Context, conn *pgx.Conn, cfg *Config) error {
	of := cfg.table()
	k.name = quote(append(slices.Clone(of[:len(of)-1]), keysName)...)
	k.bridge, k.window = cfg.Name, cfg.DedupWindow
	k.due = time.Now().Add(pruneInterval)
	return createUnlessExists(ctx, conn, k.name, fmt.Sprintf(createKeys, k.name))
}

// useTable makes claim use the keys of the table with an OID.
func (k *keys) useTable(ctx context.Context, conn *pgx.Conn, oid uint32) error {
	sum := sha256.Sum256(binary.BigEndian.AppendUint32(nil, oid))
	k.mask = block{}
	copy(k.mask[4:15], sum[:]) // the time at the start of an ID keeps the index in order
	var hasNoMask bool
	err := conn.QueryRow(ctx, fmt.Sprintf(recordTable, k.name),
		k.bridge, k.bridge+tablesSuffix, oid,
		hex.EncodeToString(k.mask[:])).Scan(&hasNoMask)
	if err != nil {
		return fmt.Errorf("write to the table %s: %w", k.name, err)
	}
	if hasNoMask {
		k.mask = block{}
	}
	return nil
}

type block = [16]byte

func (k *keys) blockOf(id [16]byte) (b block, bit int64) {
	subtle.XORBytes(id[:], id[:], k.mask[:])
	bit = 1 << (id[15] & 63)
	id[15] &^= 63
	return id, bit
}

// claim records the rows that have no error in the open transaction. It calls isNew for each that
// was not recorded before, in their order, and returns the number of the others.
func (k *keys) claim(ctx context.Context, conn *pgx.Conn, rows []row, isNew func(*row),
) (duplicates uint64, err error) {
	wanted := make(map[block]int64)
	for i := range rows {
		b, bit := k.blockOf(rows[i].message.ID())
		if rows[i].err == nil {
			wanted[b] |= bit
		}
	}
	var blocks []string
	var bits []int64
	inOrder := func(a, b block) int { return bytes.Compare(a[:], b[:]) } // against deadlocks
	for _, b := range slices.SortedFunc(maps.Keys(wanted), inOrder) {
		blocks = append(blocks, hex.EncodeToString(b[:]))
		bits = append(bits, wanted[b])
	}
	found, _ := conn.Query(ctx, fmt.Sprintf(claimKeys, k.name), k.bridge, blocks, bits) // see found
	var at block
	var earlier int64
	if _, err := pgx.ForEachRow(found, []any{&at, &earlier}, func() error {
		wanted[at] &^= earlier
		return nil
	}); err != nil {
		return 0, fmt.Errorf("write to the table %s: %w", k.name, err)
	}
	for i := range rows {
		switch b, bit := k.blockOf(rows[i].message.ID()); {
		case rows[i].err != nil:
		case wanted[b]&bit == 0:
			duplicates++
		default:
			wanted[b] &^= bit
			isNew(&rows[i])
		}
	}
	return duplicates, nil
}

func (k *keys) isDue() bool { return !time.Now().Before(k.due) }

// prune deletes some of the keys that are older than the window, and the hour by which claimKeys
// lets their time lag. If there are more, it stays due.
func (k *keys) prune(ctx context.Context, conn *pgx.Conn) error {
	tag, err := conn.Exec(ctx, fmt.Sprintf(pruneKeys, k.name, pruneRows), k.bridge,
		k.window.Seconds())
	if tag.RowsAffected() < pruneRows {
		k.due = time.Now().Add(pruneInterval)
	}
	return err
}
