package tenants

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"strings"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/internal/base/codec"
	"github.com/shoalmq/shoal/internal/broker/limits"
	"github.com/shoalmq/shoal/internal/operate/inventory"
)

const (
	// tableName is that of the table with the records of the tenants, by their names.
	tableName = inventory.TenantsTable
	// trafficTableName is that of the table with the traffic of each tenant on each node.
	trafficTableName = "shoal.tenant-traffic"
	// pageLen is the most records that are read or written at once.
	pageLen = 1000
)

// State says whether the clients of a tenant may connect.
type State string

// The states of a tenant. In all but the first, its clients are refused with Not authorized (0x87).
const (
	Active    State = "active"
	Suspended State = "suspended" // it keeps all that it has
	Deleting  State = "deleting"  // see Manager.Delete
	Deleted   State = "deleted"
)

func (s State) isGone() bool { return s == Deleting || s == Deleted }

// record is what is stored of a tenant, as JSON.
type record struct {
	State  State  `json:"state"`
	Limits Limits `json:"limits"`
}

func (r record) encode() []byte {
	value, _ := json.Marshal(r) // it has only numbers and a string
	return value
}

// decode returns the record of a tenant, which is an active one if none is stored. One that cannot
// be read is suspended, since it may have said so.
func decode(stored shoal.Record) (record, error) {
	if stored.Version == 0 {
		return record{State: Active}, nil
	}
	var r record
	err := json.Unmarshal(stored.Value, &r)
	known := r.State == Active || r.State == Suspended || r.State.isGone()
	if err != nil || !known || r.Limits.check() != nil {
		return record{State: Suspended}, fmt.Errorf("tenants: the record of %.80q is damaged or of a "+
			"later version, so the tenant counts as suspended; set its limits and resume it", stored.Key)
	}
	return r, nil
}

// trafficKey has a separator that is less than any character of a name, so that the keys have the
// order of the names.
func trafficKey(tenant, node string) string { return tenant + "\n" + node }

func splitTrafficKey(key string) (tenant, node string) {
	tenant, node, _ = strings.Cut(key, "\n")
	return tenant, node
}

func encodeTraffic(t limits.TenantTraffic) []byte {
	b := codec.AppendUint(codec.AppendUint(nil, t.MessagesReceived), t.MessagesSent)
	return codec.AppendUint(codec.AppendUint(b, t.BytesReceived), t.BytesSent)
}

// decodeTraffic returns zeros for a record that does not exist.
func decodeTraffic(value []byte) limits.TenantTraffic {
	r := codec.NewReader(value)
	return limits.TenantTraffic{
		MessagesReceived: r.Uint(), MessagesSent: r.Uint(), BytesReceived: r.Uint(),
		BytesSent: r.Uint(),
	}
}

// eachRecord calls fn with the records that o selects, until it returns false. It reads o.Limit
// records at a time, or pageLen.
func eachRecord(ctx context.Context, table *shoal.Table, o shoal.TableListOptions,
	fn func(shoal.Record) bool,
) error {
	o.Limit = cmp.Or(o.Limit, pageLen)
	for {
		page, err := table.List(ctx, o)
		if err != nil {
			return err
		}
		for _, r := range page {
			if !fn(r) {
				return nil
			}
			o.After = r.Key
		}
		if len(page) < o.Limit {
			return nil
		}
	}
}
