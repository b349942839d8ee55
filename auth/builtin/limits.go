package builtin

import (
	"net/netip"

	"github.com/shoalmq/shoal/auth/internal/userlimits"
	"github.com/shoalmq/shoal/internal/base/codec"
	"github.com/shoalmq/shoal/internal/base/ipnet"
)

// Limits are those of a user, or of each member of a group. For a field that is zero, a user gets
// the value of the first of its groups that has one, and otherwise the limit of the broker.
//
// A client that picks a new ClientID needs a further connection until the broker has noticed the
// end of its earlier one. The metric shoal_refused_total{limit="user_connections"} counts the
// clients that are refused.
type Limits struct {
	// Connections is how many clients of the user may be connected to all nodes together.
	Connections int64
	// MessagesPerSecond and BytesPerSecond are how fast each client may publish; a faster one is
	// slowed down. If one of them is set, shoal.RateLimits.Client does not apply.
	MessagesPerSecond, BytesPerSecond int64
	// QueuedMessages and QueuedBytes limit the queue of each client. A client that is offline keeps
	// its earlier limits until it returns.
	QueuedMessages, QueuedBytes int64
}

func settingsOf(l Limits, networks []netip.Prefix) userlimits.Settings {
	s := userlimits.Settings{Limits: userlimits.Limits(l)}
	for _, network := range networks {
		s.Networks = append(s.Networks, ipnet.Normal(network))
	}
	return s
}

// settings returns the limits and the networks that apply to the user.
func (r *rights) settings() (all userlimits.Settings) {
	for _, from := range r.lists {
		all.Inherit(from.settings)
	}
	return all
}

func appendSettings(b []byte, s *userlimits.Settings) []byte {
	for _, f := range s.Limits.Fields() {
		b = codec.AppendUint(b, uint64(*f.Value))
	}
	b = codec.AppendUint(b, uint64(len(s.Networks)))
	for _, network := range s.Networks {
		b = codec.AppendString(b, network.String())
	}
	return b
}

func readSettings(in *codec.Reader) (s userlimits.Settings) {
	for _, f := range s.Limits.Fields() {
		*f.Value = int64(in.Uint())
	}
	for range in.Count() {
		network, err := netip.ParsePrefix(in.String())
		if err != nil {
			in.Fail()
		}
		s.Networks = append(s.Networks, network)
	}
	return s
}
