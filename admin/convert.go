package admin

import (
	"context"
	"errors"
	"io/fs"
	"maps"
	"math"
	"net/http"
	"net/netip"
	"time"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/internal/base/ipnet"
	"github.com/shoalmq/shoal/internal/operate/adminapi"
	"github.com/shoalmq/shoal/internal/operate/inventory"
	"github.com/shoalmq/shoal/packets"
	"github.com/shoalmq/shoal/streams"
	"github.com/shoalmq/shoal/tenants"
	"github.com/shoalmq/shoal/topics"
)

// statusOf returns the HTTP status for an error of the broker or of a UserStore.
func statusOf(err error) int {
	for _, row := range []struct {
		status int
		errs   []error
	}{
		{http.StatusBadRequest, []error{
			shoal.ErrInvalidArgument, shoal.ErrInvalidBackup, topics.ErrInvalid, fs.ErrInvalid,
		}},
		{http.StatusNotFound, []error{
			shoal.ErrNoSession, shoal.ErrUnknownNode, fs.ErrNotExist, tenants.ErrUnknownTenant,
			streams.ErrUnknown, streams.ErrGone,
		}},
		{http.StatusConflict, []error{
			shoal.ErrNotConnected, shoal.ErrNodeRunning, shoal.ErrNotEmpty, fs.ErrExist,
			shoal.ErrConflict,
		}},
		{http.StatusNotImplemented, []error{errors.ErrUnsupported}},
		{http.StatusServiceUnavailable, []error{
			shoal.ErrNotServing, shoal.ErrNotStarted, shoal.ErrClosed, shoal.ErrNotReplicated,
		}},
		{http.StatusGatewayTimeout, []error{context.DeadlineExceeded}},
	} {
		for _, target := range row.errs {
			if errors.Is(err, target) {
				return row.status
			}
		}
	}
	var refused *shoal.Error
	switch {
	case errors.As(err, new(*shoal.UnansweredError)):
		return http.StatusGatewayTimeout
	case errors.As(err, &refused) && refused.ReasonCode != packets.UnspecifiedError:
		return http.StatusUnprocessableEntity
	}
	return http.StatusInternalServerError
}

// each converts a list. The result is not nil, so that it is a list in JSON.
func each[From, To any](list []From, convert func(From) To) []To {
	converted := make([]To, len(list))
	for i, item := range list {
		converted[i] = convert(item)
	}
	return converted
}

func pageOf[From, To any](p shoal.Page[From], convert func(From) To) adminapi.Page[To] {
	return adminapi.Page[To]{
		Items: each(p.Items, convert), Next: p.Next,
		Unanswered: unansweredOf(p.Unanswered),
	}
}

func unansweredOf[U shoal.Unanswered | inventory.Unanswered](nodes []U) []adminapi.Unanswered {
	return each(nodes, func(u U) adminapi.Unanswered { return adminapi.Unanswered(u) })
}

// parseNetwork parses an IP address or a network. It returns the zero value for "".
func parseNetwork(text string) (netip.Prefix, error) {
	if text == "" {
		return netip.Prefix{}, nil
	}
	prefix, err := ipnet.Parse(text)
	if err != nil {
		return prefix, badRequestf("address: %v", err)
	}
	return prefix, nil
}

var protocols = map[packets.Version]string{
	packets.V31: "3.1", packets.V311: "3.1.1", packets.V5: "5.0",
}

func clientOf(c shoal.Client) adminapi.Client {
	tenant, ownID := shoal.SplitTenant(c.ClientID)
	if tenant == "" {
		ownID = ""
	}
	return adminapi.Client{
		ClientID: c.ClientID, Node: c.Node, State: string(c.State), User: c.User,
		Program: c.Program, Address: c.Address, Listener: c.Listener,
		Protocol: protocols[c.Version], CleanStart: c.CleanStart, KeepAlive: c.KeepAlive,
		ConnectedAt: c.ConnectedAt, DisconnectedAt: c.DisconnectedAt,
		BytesReceived: c.BytesReceived, BytesSent: c.BytesSent,
		MessagesReceived: c.MessagesReceived, MessagesSent: c.MessagesSent,
		SessionExpiry: c.SessionExpiryInterval, Subscriptions: c.Subscriptions,
		Queued: c.Queued, InFlight: c.InFlight, QueuedBytes: c.QueuedBytes, Dropped: c.Dropped,
		MessageRate: c.MessageRate, Tenant: tenant, OwnID: ownID,
	}
}

func detailOf(c shoal.ClientDetail) adminapi.ClientDetail {
	d := adminapi.ClientDetail{
		Client: clientOf(c.Client), Connection: (*adminapi.Connection)(c.Connection),
		DisconnectReason: c.DisconnectReason, ExpiresAt: c.ExpiresAt,
		Subscribed: each(c.Subscribed, subscriptionOf), Drops: each(c.Drops, dropOf),
		OldestAge: c.OldestAge.Seconds(), WillDelay: c.WillDelay.Seconds(),
		Refused: each(c.Refused, func(r shoal.RefusedSubscription) adminapi.Refusal {
			return adminapi.Refusal{
				Filter: r.TopicFilter, ReasonCode: int(r.ReasonCode), Reason: r.Reason, At: r.At,
			}
		}),
	}
	if c.QueueLimit < math.MaxInt32 {
		d.QueueLimit = c.QueueLimit
	}
	if c.QueueBytesLimit < math.MaxInt/4 { // the broker's values for no limit
		d.QueueBytesLimit = c.QueueBytesLimit
	}
	if n := d.Connection; n != nil {
		_, n.MountPoint = shoal.SplitTenant(n.MountPoint)
	}
	if c.Will != nil {
		d.Will = new(messageOf(*c.Will))
	}
	return d
}

func dropOf(d shoal.DropCount) adminapi.Drop {
	return adminapi.Drop{
		Reason: string(d.Reason), Count: d.Count, LastTopic: d.LastTopic, LastAt: d.LastAt,
	}
}

func subscriptionOf(s shoal.ClientSubscription) adminapi.Subscription {
	return adminapi.Subscription{
		ClientID: s.ClientID, Node: s.Node, State: string(s.State), Filter: s.TopicFilter,
		QoS: int(s.QoS), NoLocal: s.NoLocal, RetainAsPublished: s.RetainAsPublished,
		RetainHandling: int(s.RetainHandling), Identifier: s.Identifier, Suspended: s.Suspended,
	}
}

func filterOf(f shoal.FilterCount) adminapi.Filter {
	nodes := make(map[string]int)
	maps.Copy(nodes, f.Nodes)
	return adminapi.Filter{Filter: f.TopicFilter, Subscriptions: f.Subscriptions, Nodes: nodes}
}

func groupOf(g shoal.SharedGroup) adminapi.Group {
	return adminapi.Group{
		Name: g.Name, ShareName: g.ShareName, Filter: g.TopicFilter, MemberCount: g.MemberCount,
		Connected: g.Connected, Backlog: g.Backlog, BacklogBytes: g.BacklogBytes,
		Members: each(g.Members, func(m shoal.GroupMember) adminapi.Member {
			return adminapi.Member{
				ClientID: m.ClientID, Node: m.Node, State: string(m.State), QoS: int(m.QoS),
				Backlog: m.Backlog, Active: m.Active,
			}
		}),
	}
}

func messageOf(m shoal.MessageInfo) adminapi.Message {
	converted := adminapi.Message{
		Topic: m.TopicName, QoS: int(m.QoS), Retain: m.Retain, Publisher: m.Publisher, Size: m.Size,
		User: m.User, ExpiresAt: m.ExpiresAt, Age: m.Age.Seconds(), AgeIsMinimum: m.AgeIsMinimum,
		Payload: adminapi.PayloadOf(m.Payload, m.Size),
	}
	if p := m.Properties; p != nil {
		converted.Properties = adminapi.Properties{
			ContentType: p.ContentType.Value, ResponseTopic: p.ResponseTopic.Value,
			CorrelationData: p.CorrelationData,
			UserProperties: each(p.UserProperties,
				func(u packets.UserProperty) adminapi.UserProperty {
					return adminapi.UserProperty{Name: u.Key, Value: u.Value}
				}),
		}
	}
	return converted
}

func queuedOf(m shoal.QueuedMessage) adminapi.QueuedMessage {
	return adminapi.QueuedMessage{
		Message: messageOf(m.MessageInfo), InFlight: m.InFlight, PacketID: m.PacketID,
		Group: m.Group,
	}
}

func banOf(b shoal.Ban) adminapi.Ban {
	ref := adminapi.BanRef{ClientID: b.ClientID, User: b.Principal}
	if b.Address.IsValid() {
		ref.Address = b.Address.String()
	}
	return adminapi.Ban{BanRef: ref, Until: b.Until, Reason: b.Reason}
}

func explanationOf(e shoal.Explanation) adminapi.Explanation {
	converted := adminapi.Explanation{
		Verdict: string(e.Verdict), Cause: string(e.Cause), Summary: e.Summary, Nearest: e.Nearest,
		Matching: each(e.Matching, subscriptionOf), QoS: int(e.QoS), Drops: each(e.Drops, dropOf),
		Findings: each(e.Findings, func(f shoal.Finding) adminapi.Finding {
			return adminapi.Finding{
				Verdict: string(f.Verdict), Cause: string(f.Cause), Text: f.Text,
			}
		}),
	}
	if e.Client != nil {
		converted.Client = new(clientOf(*e.Client))
	}
	return converted
}

func eventOf(e shoal.TraceEvent) adminapi.Event {
	return adminapi.Event{
		Time: e.Time, Node: e.Node, Kind: string(e.Kind), Text: e.Text, ClientID: e.ClientID,
		Address: e.Address, Publisher: e.Publisher, Peer: e.Peer, Packet: e.Packet,
		PacketID: e.PacketID, ReasonCode: int(e.ReasonCode), Reason: e.Reason, Topic: e.Topic,
		Filter: e.TopicFilter, QoS: int(e.QoS), Retain: e.Retain, Size: e.Size,
		Payload: adminapi.PayloadOf(e.Payload, e.Size),
	}
}

func clusterOf(s shoal.ClusterStatus) adminapi.Status {
	return adminapi.Status{
		Health: string(s.Health), Problems: append([]string{}, s.Problems...),
		Clustered: s.Clustered, Self: s.Self, Leader: s.Leader, Majority: s.Majority,
		Level: s.Level, Warnings: s.Warnings,
		Nodes:         each(s.Nodes, nodeStatusOf),
		LatencyBounds: each(shoal.HistogramBounds(), time.Duration.Seconds),
	}
}

func nodeStatusOf(n shoal.NodeStatus) adminapi.Node {
	node := adminapi.Node{
		Name: n.Name, State: string(n.State), Reason: n.Reason, Leader: n.Leader, Voter: n.Voter,
		ServerReference: n.ServerReference, MissingSince: n.MissingSince,
		URL: n.Attributes[AttributeURL], Witness: n.Witness,
	}
	if !n.Answered {
		return node
	}
	m := &n.Metrics
	node.Report = &adminapi.Report{
		Version: n.Version, StartedAt: n.StartedAt, Time: n.Time, RoundTrip: n.RoundTrip.Seconds(),
		Listeners: append([]string{}, n.Listeners...), AppliedIndex: n.AppliedIndex, Lag: n.Lag,
		DiskBytes: n.Disk.TotalBytes, DiskFree: n.Disk.FreeBytes, DiskFault: n.Disk.Fault,
		StoreFailing: n.StoreFailing, Goroutines: n.Goroutines, HeapBytes: n.HeapBytes,
		CPUSeconds: n.CPUTime.Seconds(), Shards: n.Shards,
		Connected: online(*m), Sessions: m.Sessions, Subscriptions: m.SessionSubscriptions,
		QueuedMessages: m.QueuedMessages, QueuedBytes: m.QueuedBytes,
		RetainedMessages: m.RetainedMessages, RetainedBytes: m.RetainedBytes,
		MessagesReceived: m.MessagesReceived, MessagesSent: m.PublishesSent,
		BytesReceived: m.BytesReceived, BytesSent: m.BytesSent, Dropped: make(map[string]uint64),
		Latency: adminapi.Latency{
			Acknowledge: m.Latency.Acknowledge.Counts[:], Deliver: m.Latency.Deliver.Counts[:],
			Commit: m.Latency.Commit.Counts[:], Login: m.Latency.Login.Counts[:],
		},
	}
	node.Report.Refused = make(map[string]uint64)
	for reason, count := range m.PublishesRefused {
		node.Report.Refused[string(reason)] = count
	}
	for reason, count := range m.Dropped {
		if count > 0 {
			node.Report.Dropped[string(reason)] = count
		}
	}
	return node
}
