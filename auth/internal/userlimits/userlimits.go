// Package userlimits has the limits and the networks that a built-in user, a user in a file, or a
// group of them can have. It also has the two rules for them: where a user may log in, and when a
// connected client must leave.
package userlimits

import (
	"cmp"
	"errors"
	"fmt"
	"math"
	"net/netip"
	"strings"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/internal/base/ipnet"
	"github.com/shoalmq/shoal/internal/base/textfile"
	"github.com/shoalmq/shoal/internal/broker/access"
	"github.com/shoalmq/shoal/packets"
)

// Limits has the fields of builtin.Limits, which has the documentation.
type Limits struct {
	Connections                       int64
	MessagesPerSecond, BytesPerSecond int64
	QueuedMessages, QueuedBytes       int64
}

// Field is one of the limits.
type Field struct {
	Key   string // in a YAML file
	Value *int64
}

// Fields returns the limits, in the order in which they are stored.
func (l *Limits) Fields() []Field {
	return []Field{
		{"connections", &l.Connections},
		{"messages-per-second", &l.MessagesPerSecond},
		{"bytes-per-second", &l.BytesPerSecond},
		{"queued-messages", &l.QueuedMessages},
		{"queued-bytes", &l.QueuedBytes},
	}
}

// Set parses the value in a file.
func (f Field) Set(text string) error {
	n, err := textfile.Limit(text, strings.Contains(f.Key, "bytes"))
	if err != nil {
		return fmt.Errorf("%w; leave it out for no limit of its own", err)
	}
	*f.Value = n
	return nil
}

// ForClient returns the limits for a Principal, or nil if none is set.
func (l *Limits) ForClient() *shoal.ClientLimits {
	if *l == (Limits{}) {
		return nil
	}
	return &shoal.ClientLimits{
		Connections: toInt(l.Connections),
		Rate: shoal.RateLimit{
			MessagesPerSecond: float64(l.MessagesPerSecond),
			BytesPerSecond:    float64(l.BytesPerSecond),
		},
		QueuedMessages: toInt(l.QueuedMessages), QueuedBytes: toInt(l.QueuedBytes),
	}
}

func toInt(n int64) int { return int(min(n, math.MaxInt)) }

// Settings are the limits and the networks of a user or a group.
type Settings struct {
	Limits   Limits
	Networks []netip.Prefix
}

// IsZero reports whether nothing is set.
func (s *Settings) IsZero() bool { return s.Limits == Limits{} && len(s.Networks) == 0 }

// Inherit takes from a group each limit that s does not have, and the networks if s has none.
func (s *Settings) Inherit(group Settings) {
	theirs := group.Limits.Fields()
	for i, own := range s.Limits.Fields() {
		*own.Value = cmp.Or(*own.Value, *theirs[i].Value)
	}
	if len(s.Networks) == 0 {
		s.Networks = group.Networks
	}
}

const (
	maxNetworks = 1000
	// maxLimit is far above any real limit, and leaves the broker space to calculate with it.
	maxLimit = 1 << 50
)

// Check returns an error if s must not be used.
func (s *Settings) Check() error {
	for _, f := range s.Limits.Fields() {
		if *f.Value < 0 || *f.Value > maxLimit {
			return fmt.Errorf("the limit %s is %d; it must be between 1 and %d, or not be set",
				f.Key, *f.Value, int64(maxLimit))
		}
	}
	if len(s.Networks) > maxNetworks {
		return fmt.Errorf("it has more than %d networks", maxNetworks)
	}
	for _, network := range s.Networks {
		if !network.IsValid() {
			return errors.New("one of its networks is invalid; use one such as 192.0.2.0/24")
		}
	}
	return nil
}

// Allows reports whether a user with these networks may connect from an address. A user without
// networks may connect from anywhere, and is the only one that needs no IP address.
func Allows(networks []netip.Prefix, from netip.Addr) bool {
	return len(networks) == 0 || ipnet.Set(networks).Contains(from)
}

// ReviewNetworks returns an error if a connected client must leave because of its address.
func ReviewNetworks(networks []netip.Prefix, from netip.Addr) error {
	if Allows(networks, from) {
		return nil
	}
	return &shoal.Error{
		ReasonCode: packets.NotAuthorized, Reason: "the networks of the user were changed",
	}
}

// ReviewLimits returns an error if a connected client must leave because its limits have changed,
// since a client gets its limits only when it connects. The reason code is not that of a refusal,
// after which some clients would not connect again.
func ReviewLimits(was, now *shoal.ClientLimits) error {
	var before, after shoal.ClientLimits
	if was != nil {
		before = *was
	}
	if now != nil {
		after = *now
	}
	if after.Connections == 0 || before.Connections > 0 && after.Connections > before.Connections {
		after.Connections = before.Connections // more room concerns only further clients
	}
	if before == after {
		return nil
	}
	return &shoal.Error{
		ReasonCode: packets.AdministrativeAction,
		Reason:     "the limits of the user were changed; connect again",
		Err:        access.ErrLogInAgain,
	}
}
