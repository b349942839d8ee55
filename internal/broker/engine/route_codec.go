package engine

import (
	"time"

	"github.com/shoalmq/shoal/internal/base/ack"
	"github.com/shoalmq/shoal/internal/base/codec"
	"github.com/shoalmq/shoal/internal/broker/reroute"
	"github.com/shoalmq/shoal/internal/state/record"
	core "github.com/shoalmq/shoal/internal/state/session"
	"github.com/shoalmq/shoal/packets"
)

// This file has the encoding of a message in a batch for another node.

// Forwarded is one message from another node. Its strings and bytes refer to the batch.
type Forwarded struct {
	flags      uint64
	durability ack.Durability
	Packet     packets.Publish
	ID         MsgID
	Sequence   core.SequenceID
	publisher  string
	user       string
	expires    int64
	shortened  uint32 // see limitExpiry
	arrived    int64  // see Routed
	Groups     []string
	reroute.Target
	Origin *core.Origin
}

// The flags of a forwarded message, in addition to its QoS and record.FlagRetain.
const (
	forwardProperties        = 1 << 3
	forwardExpires           = 1 << 4
	forwardGroups            = 1 << 5
	forwardGroupsOnly        = 1 << 6 // only members of the groups get it
	forwardFailover          = 1 << 7 // only for sessions restored from a failed node
	forwardOrigin            = 1 << 8
	ForwardPossiblyDelivered = 1 << 9
	forwardSeenBy            = 1 << 10 // has the ClientIDs of sessions that have already had it
	forwardTimed             = 1 << 11 // has the time of arrival
	forwardSequence          = 1 << 12
	forwardSequenceFailed    = 1 << 13 // see Routed.sequenceFailed
	forwardFromEnded         = 1 << 14
	forwardMayLinger         = 1 << 15
	// The four bits from here say by how many milliseconds the linger is less than ack.MaxLinger.
	forwardLingerShift = 16
	forwardShortened   = 1 << 20 // see limitExpiry
	forwardUser        = 1 << 21
)

// lingerOf returns the linger in the flags of a forwarded message.
func lingerOf(flags uint64) time.Duration {
	if flags&forwardMayLinger == 0 {
		return 0
	}
	return ack.MaxLinger - time.Duration(flags>>forwardLingerShift&15)*time.Millisecond
}

// AppendForward appends the encoding of r for another node. groups are the shared groups for which
// that node chooses a member.
func AppendForward(b []byte, r *Routed, groups []string) []byte {
	p := &r.packet.Properties
	has := p.PayloadFormatIndicator.Set || p.ContentType.Set || p.ResponseTopic.Set ||
		p.CorrelationData != nil || len(p.UserProperties) > 0
	flags := r.forwardFlags() | flagIf(has, forwardProperties) |
		flagIf(len(groups) > 0, forwardGroups)
	b = append(codec.AppendUint(b, flags), byte(r.durability))
	if r.target.IsSet() {
		b = codec.AppendUint(codec.AppendUint(b, r.target.FailoverIndex), r.target.SentAt)
		b = codec.AppendUint(b, r.target.FirstBatch)
	}
	b = codec.AppendUint(b, r.id.Origin)
	b = codec.AppendUint(b, r.id.Number)
	if r.sequence.Number != 0 {
		b = codec.AppendUint(b, r.sequence.Number)
	}
	b = codec.AppendString(b, r.packet.TopicName)
	b = codec.AppendString(b, r.publisher)
	if r.user != "" {
		b = codec.AppendString(b, r.user)
	}
	if r.expires != 0 {
		b = codec.AppendUint(b, uint64(r.expires))
	}
	if r.shortened != 0 {
		b = codec.AppendUint(b, uint64(r.shortened))
	}
	if r.arrived != 0 {
		b = record.AppendArrival(b, r.arrived)
	}
	if r.origin != nil {
		b = record.AppendOrigin(b, r.origin)
	}
	if has {
		b = record.AppendProperties(b, p)
	}
	if len(groups) > 0 {
		b = appendNames(b, groups)
	}
	if len(r.target.SeenBy) > 0 {
		b = appendNames(b, r.target.SeenBy)
	}
	return codec.AppendBytes(b, r.packet.Payload)
}

// forwardFlags returns the flags that follow from r alone.
func (r *Routed) forwardFlags() uint64 {
	flags := uint64(r.QoS()) |
		flagIf(r.packet.Retain, record.FlagRetain) |
		flagIf(r.origin != nil, forwardOrigin) |
		flagIf(r.user != "", forwardUser) |
		flagIf(r.expires != 0, forwardExpires) |
		flagIf(r.shortened != 0, forwardShortened) |
		flagIf(r.arrived != 0, forwardTimed) |
		flagIf(r.groupsOnly, forwardGroupsOnly) |
		flagIf(r.fromEnded, forwardFromEnded) |
		flagIf(r.target.IsSet(), forwardFailover) |
		flagIf(r.possiblyDelivered, ForwardPossiblyDelivered) |
		flagIf(len(r.target.SeenBy) > 0, forwardSeenBy) |
		flagIf(r.sequence.Number != 0, forwardSequence) |
		flagIf(r.sequenceFailed, forwardSequenceFailed)
	if r.linger > 0 {
		less := uint64((ack.MaxLinger - r.linger).Milliseconds())
		flags |= forwardMayLinger | less<<forwardLingerShift
	}
	return flags
}

func flagIf(isSet bool, flag uint64) uint64 {
	if isSet {
		return flag
	}
	return 0
}

func appendNames(b []byte, names []string) []byte {
	b = codec.AppendUint(b, uint64(len(names)))
	for _, name := range names {
		b = codec.AppendString(b, name)
	}
	return b
}

func readNames(r *codec.Reader) (names []string) {
	for range r.Count() {
		names = append(names, r.String())
	}
	return names
}

// Read reads the next message of a batch into f.
func (f *Forwarded) Read(rd *codec.Reader, now int64) {
	*f = Forwarded{}
	f.flags = rd.Uint()
	f.durability = ack.Durability(rd.Byte())
	f.Packet.QoS = packets.QoS(f.flags & 3)
	f.Packet.Retain = f.flags&record.FlagRetain != 0
	if f.flags&forwardFailover != 0 {
		f.FailoverIndex = rd.Uint()
		f.SentAt = rd.Uint()
		f.FirstBatch = rd.Uint()
	}
	f.ID = MsgID{Origin: rd.Uint(), Number: rd.Uint()}
	if f.flags&forwardSequence != 0 {
		f.Sequence = core.SequenceID{Origin: f.ID.Origin, Number: rd.Uint()}
	}
	f.Packet.TopicName = rd.StringRef()
	f.publisher = rd.StringRef()
	if f.flags&forwardUser != 0 {
		f.user = rd.StringRef()
	}
	var interval packets.Optional[uint32]
	if f.flags&forwardExpires != 0 {
		f.expires = int64(rd.Uint())
		interval = packets.Some(uint32((max(0, f.expires-now) + 999_999_999) / 1_000_000_000))
	}
	if f.flags&forwardShortened != 0 {
		f.shortened = uint32(rd.Uint())
	}
	if f.flags&forwardTimed != 0 {
		f.arrived = record.ReadArrival(rd)
	}
	if f.flags&forwardOrigin != 0 {
		f.Origin = record.ReadOrigin(rd)
	}
	if f.flags&forwardProperties != 0 {
		f.Packet.Properties = *record.ReadProperties(rd)
	}
	f.Packet.Properties.MessageExpiryInterval = interval
	if f.flags&forwardGroups != 0 {
		f.Groups = readNames(rd)
	}
	if f.flags&forwardSeenBy != 0 {
		f.SeenBy = readNames(rd)
	}
	f.Packet.Payload = rd.Bytes()
}

// SequenceFailed reports whether the sender knows that the message's publish sequence has failed.
func (f *Forwarded) SequenceFailed() bool { return f.flags&forwardSequenceFailed != 0 }

// IsGroupsOnly reports whether only the groups that are named get the message.
func (f *Forwarded) IsGroupsOnly() bool { return f.flags&forwardGroupsOnly != 0 }
