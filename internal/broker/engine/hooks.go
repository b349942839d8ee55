package engine

import (
	"context"
	"errors"
	"net"
	"time"

	"github.com/shoalmq/shoal/internal/base/guard"
	"github.com/shoalmq/shoal/internal/base/metrics"
	"github.com/shoalmq/shoal/internal/broker/access"
	core "github.com/shoalmq/shoal/internal/state/session"
	"github.com/shoalmq/shoal/packets"
)

// Hooks are the functions with which the engine calls the hooks of the application. A nil function
// means that there is no such hook. The engine holds no lock while it calls them. The application
// may keep all that their arguments refer to, so the engine never changes or reuses that memory.
type Hooks struct {
	// An interceptor returns its argument, perhaps changed, or an error to refuse it.
	InterceptConnect func(context.Context, ClientInfo, *packets.Connect,
		ConnectSettings) (ConnectSettings, error)
	InterceptSubscribe func(context.Context, ClientInfo, packets.Subscription,
		[]packets.UserProperty) (packets.QoS, error)
	// InterceptPublish changes the message in the packet instead, unless it returns an error. It
	// returns the QoS for the subscribers.
	InterceptPublish func(context.Context, ClientInfo, *packets.Publish) (packets.QoS, error)
	InterceptDeliver func(_ context.Context, clientID string, _ Message) error
	InterceptWill    func(context.Context, ClientInfo, Message) (Message, error)

	// Handlers take messages in place of their subscribers, by the first level of the topic.
	Handlers map[string]Handler
	// Properties add User Properties to the messages of all publishers.
	Properties []PropertySource
	// Reserved has the first levels of topics to which no client may publish.
	Reserved []string
	// Copies are the topics on which hooks publish copies of other messages.
	Copies []access.Copies

	// These observers run on the goroutine of a connection, which ends if one of them panics.
	Connected    func(_ ClientInfo, sessionPresent, cleanStart bool)
	Subscribed   func(_ ClientInfo, packetID uint16, made []packets.Subscription)
	Unsubscribed func(_ ClientInfo, packetID uint16, filters []string)

	// These have one function for each observer, so that a panic in one does not skip the others.
	Disconnected []func(_ ClientInfo, _ packets.ReasonCode, _ error, after time.Duration)
	Published    []func(_ ClientInfo, _ Message, packetID uint16, will bool)
	SessionEnded []func(clientID string)
	Dropped      []func(metrics.DroppedEvent)
	WantsDrop    func(metrics.DroppedEvent) bool // set with Dropped; see metrics.DropFilter

	// See events.go and will.go for these. Acknowledged runs on the goroutine of a connection.
	Acknowledged    []func(_ ClientInfo, _ Message, packetID uint16, group string)
	WillPublished   []func(ClientInfo, Message)
	RetainedChanged []func(_ Message, removed, expired bool)
	NodeChanged     []func(name string, up bool)
}

// ErrConsumed is the result of InterceptPublish or InterceptWill if a hook has taken the message.
var ErrConsumed = errors.New("shoal: a hook has consumed the message")

// ClientInfo describes a client to the hooks. See shoal.ClientInfo.
type ClientInfo struct {
	ClientID   string
	Principal  *access.Principal
	Version    packets.Version
	RemoteAddr net.Addr
	Listener   string
	Tenant     string
	Number     uint64 // of an accepted connection; see Conn.number
}

// ConnectSettings are the parts of a CONNECT that the server may change before it accepts the
// client.
type ConnectSettings struct {
	SessionExpiryInterval uint32 // seconds
	KeepAlive             uint16 // seconds
	Will                  *Message
	ResponseInformation   string
	Topics                *core.Topics // nil without rewrites and subscriptions
}

// Guard returns what calls the code of the application outside of a connection's
// goroutine.
func (b *Broker) Guard() *guard.Hooks { return b.guard }
