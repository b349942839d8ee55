package presence

import (
	"crypto/sha256"
	"encoding/binary"
	"encoding/hex"
	"slices"
	"strings"
	"time"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/internal/base/codec"
	"github.com/shoalmq/shoal/packets"
)

// Event says that a client has come online or gone offline.
type Event struct {
	ClientID string `json:"client_id"`
	// Tenant and OwnID are the parts of the ClientID of a client with a tenant, and otherwise
	// empty.
	Tenant string `json:"tenant,omitempty"`
	OwnID  string `json:"own_id,omitempty"`
	Online bool   `json:"online"`
	User   string `json:"user"` // the Name of the Principal
	Node   string `json:"node"` // of the connection; "" without a cluster
	// Time is when the connection started or ended, by the clock of its node. With NodeDown, it is
	// when another node noticed that.
	Time   time.Time `json:"time"`
	Reason Reason    `json:"reason"`
	// Number is greater than that of all earlier events of the client. An event can come more than
	// once, so keep it only if its Number is greater than the last one. It is below 2⁵³.
	Number uint64 `json:"number"`
}

// eventOf returns an event that has only the names of a client.
func eventOf(clientID string, why Reason) Event {
	e := Event{ClientID: clientID, Online: why == Connected, Reason: why}
	if tenant, own := shoal.SplitTenant(clientID); tenant != "" {
		e.Tenant, e.OwnID = tenant, own
	}
	return e
}

// Reason says why a client is online or offline.
type Reason string

// The values of Reason.
const (
	Connected        Reason = "connected"
	Disconnected     Reason = "disconnected"       // the client has sent DISCONNECT
	ConnectionLost   Reason = "connection_lost"    // the network connection has ended without that
	KeepAliveTimeout Reason = "keep_alive_timeout" // the client has been silent for too long
	TakenOver        Reason = "taken_over"         // by a CONNECT that has not led to a connection
	Closed           Reason = "closed"             // for an error, a ban, a drain or a shutdown
	NodeDown         Reason = "node_down"          // its node has failed or stopped
	Unknown          Reason = "unknown"            // there is no record of the client any more
)

// reasons has the reasons by their number in a record.
var reasons = []Reason{
	Connected, Disconnected, ConnectionLost, KeepAliveTimeout, TakenOver, Closed, NodeDown,
}

func reasonOf(e *shoal.DisconnectedEvent) Reason {
	switch {
	case e.Err == nil:
		return Disconnected
	case e.ReasonCode == packets.UnspecifiedError:
		return ConnectionLost
	case e.ReasonCode == packets.KeepAliveTimeout:
		return KeepAliveTimeout
	case e.ReasonCode == packets.SessionTakenOver:
		return TakenOver
	}
	return Closed
}

const (
	tableName = "shoal.presence"
	// clientPrefix starts the keys of the clients' records.
	clientPrefix = "c/"
	// maxKeyID is the longest ClientID that is its own key. A longer one is cut, and gets its hash.
	maxKeyID = 900
)

func keyOf(clientID string) string {
	if len(clientID) <= maxKeyID {
		return clientPrefix + clientID
	}
	sum := sha256.Sum256([]byte(clientID))
	return keyPrefix(clientID) + hex.EncodeToString(sum[:])
}

// keyPrefix returns how the keys of all ClientIDs with a prefix start.
func keyPrefix(prefix string) string {
	if len(prefix) > maxKeyID {
		prefix = strings.ToValidUTF8(prefix[:maxKeyID], "")
	}
	return clientPrefix + prefix
}

// encode returns the value of an event's record: the reason in one byte, the number and the time in
// eight each, and then the node, the user and a long ClientID, each after its length. A client's
// record has the same size online and offline, so a full table still takes that change.
func (e *Event) encode() []byte {
	b := make([]byte, 0, 24+len(e.Node)+len(e.User))
	b = append(b, byte(slices.Index(reasons, e.Reason))) //nolint:gosec // there are few
	b = binary.BigEndian.AppendUint64(b, e.Number)
	b = binary.BigEndian.AppendUint64(b, uint64(e.Time.UnixMicro())) //nolint:gosec // decode undoes it
	texts := []string{e.Node, e.User, ""}
	if len(e.ClientID) > maxKeyID {
		texts[2] = e.ClientID
	}
	for _, text := range texts {
		b = codec.AppendString(b, text)
	}
	return b
}

// decode returns the event in a record. It has the Number 0 if there is no such record, or if that
// is damaged.
func decode(r shoal.Record) Event {
	const head = 17
	id, isClient := strings.CutPrefix(r.Key, clientPrefix)
	if !isClient || len(r.Value) < head || int(r.Value[0]) >= len(reasons) {
		return Event{}
	}
	texts := codec.NewReader(r.Value[head:])
	node, user, longID := texts.String(), texts.String(), texts.String()
	if texts.Err() != nil {
		return Event{}
	}
	if longID != "" {
		id = longID
	}
	e := eventOf(id, reasons[r.Value[0]])
	e.Node = node
	e.User = user
	e.Number = binary.BigEndian.Uint64(r.Value[1:])
	e.Time = time.UnixMicro(int64(binary.BigEndian.Uint64(r.Value[9:]))).UTC() //nolint:gosec // see encode
	return e
}
