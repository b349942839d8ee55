package backup

import (
	"io"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/shoalmq/shoal/internal/broker/engine"
	"github.com/shoalmq/shoal/internal/state/fsm"
	core "github.com/shoalmq/shoal/internal/state/session"
	"github.com/shoalmq/shoal/topics"
)

// MosquittoOptions say what the backup is for.
type MosquittoOptions struct {
	// Now is the time of the conversion.
	Now time.Time
	// Owned gives each session to the user who has used it last. Otherwise it belongs to the first
	// client that resumes it, as in mosquitto. It must not be set if mosquitto has accepted clients
	// without a user name.
	Owned bool
	// SessionExpiry is the longest Session Expiry Interval in seconds; 0 means no limit.
	SessionExpiry uint32
	// Bridges has the names of the new broker's bridges by their local ClientIDs in mosquitto.
	Bridges map[string]string
}

// WriteBackup writes the backup. It may be called once, and may add to Skipped.
func (db *MosquittoDB) WriteBackup(w io.Writer, o MosquittoOptions) error {
	db.release()
	byTopic := make(map[string]*core.Message)
	for _, m := range db.retained {
		byTopic[m.TopicName] = m
	}
	var retained []*core.Message
	for _, topic := range slices.Sorted(maps.Keys(byTopic)) {
		m := byTopic[topic]
		if len(m.Payload) > 0 && !m.Expired(o.Now.UnixNano()) &&
			!strings.HasPrefix(topic, "$SYS/") {
			retained = append(retained, m)
		}
	}
	return Write(w, o.Now, retained, func(yield func(*fsm.SessionCopy) bool) {
		for _, c := range db.clients {
			if db.convert(c, &o) && !yield(&c.SessionCopy) {
				return
			}
		}
	})
}

// release delivers the QoS 2 messages for which mosquitto still waits for a PUBREL. mosquitto
// delivers such a message at the PUBREL, and Shoal at the PUBLISH, so neither would do it.
func (db *MosquittoDB) release() {
	type subscriber struct {
		*client
		sub *fsm.CopiedSubscription
	}
	index := topics.NewIndex[subscriber]()
	var unreleased []*core.Message
	for _, c := range db.clients {
		unreleased = append(unreleased, c.unreleased...)
		for i := range c.Subscriptions {
			index.Add(c.Subscriptions[i].TopicFilter, subscriber{c, &c.Subscriptions[i]})
		}
	}
	released := make(map[*core.Message]bool)
	for _, m := range unreleased {
		if released[m] {
			continue
		}
		released[m] = true
		if m.Retain {
			db.retained = append(db.retained, m)
		}
		for _, s := range index.AppendMatches(nil, m.TopicName) {
			if s.sub.QoS == 0 || s.sub.NoLocal && s.ClientID == m.Publisher {
				continue
			}
			if n := len(s.Entries); n == 0 || s.Entries[n-1].Msg != m {
				s.Entries = append(s.Entries, core.Entry{Msg: m})
			}
			e := &s.Entries[len(s.Entries)-1]
			e.QoS = max(e.QoS, s.sub.QoS)
			e.SubIDs = slices.Concat(e.SubIDs, s.sub.IDs)
			e.Retain = e.Retain || m.Retain && s.sub.RetainAsPublished
		}
	}
}

// convert completes the fsm.SessionCopy, and reports whether the backup is to have it.
func (db *MosquittoDB) convert(c *client, o *MosquittoOptions) bool {
	switch name, isBridge := o.Bridges[c.ClientID]; {
	case isBridge:
		c.becomeBridge(name)
	case c.Expiry == 0:
		if len(c.Entries) > 0 {
			db.skip("%d messages for %.100q, whose session ends with its connection; if that is a "+
				"bridge, give it this local_clientid", len(c.Entries), c.ClientID)
		}
		return false
	case c.expires != 0 && c.expires <= o.Now.Unix():
		return false
	default:
		if o.SessionExpiry > 0 {
			c.Expiry = min(c.Expiry, o.SessionExpiry)
		}
		if c.expires != 0 && c.Expiry != engine.NeverExpires {
			c.DisconnectedAt = max(1, min(c.expires-int64(c.Expiry), o.Now.Unix()))
		}
		if o.Owned && c.user != "" {
			c.Creator = fsm.Creator{Known: true, Name: c.user}
		}
	}
	c.numberEntries(o.Now)
	return true
}

// becomeBridge makes the session that of a bridge, which subscribes by itself, and has its own
// exchanges with the other broker.
func (c *client) becomeBridge(name string) {
	c.ClientID, c.Expiry = engine.ReservedPrefix+"bridge/"+name, engine.NeverExpires
	c.Subscriptions, c.Received = nil, nil
	c.Entries = slices.DeleteFunc(c.Entries, func(e core.Entry) bool {
		return e.State == core.Released
	})
	for i := range c.Entries {
		c.Entries[i].State = core.Queued
		c.Entries[i].PacketID = 0
	}
}

// numberEntries drops expired messages, and puts those in flight first, each with a packet
// identifier of its own, as they are in a session of Shoal.
func (c *client) numberEntries(now time.Time) {
	var inFlight, queued []core.Entry
	used := make(map[uint16]bool)
	for _, e := range c.Entries {
		switch {
		case e.State != core.Queued && !used[e.PacketID]:
			inFlight = append(inFlight, e)
			used[e.PacketID] = true
		case e.State != core.Released && !e.Msg.Expired(now.UnixNano()):
			e.State = core.Queued
			e.PacketID = 0
			queued = append(queued, e)
		}
	}
	c.Entries = slices.Concat(inFlight, queued)
	for i := range c.Entries {
		c.Last++
		c.Entries[i].Seq = c.Last
	}
}
