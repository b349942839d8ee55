package mqtttest

import (
	"errors"
	"time"

	"github.com/shoalmq/shoal/packets"
)

// The methods of this file are for a client whose node may fail. Its PUBCOMP can be lost with the
// connection, so they answer a PUBREL that comes again, even if Manual is set.

// readPastPubRel is Read, except that it answers each PUBREL and reads on.
func (c *Client) readPastPubRel(limit time.Duration) (packets.Packet, error) {
	for {
		p, err := c.Read(limit)
		rel, ok := p.(*packets.PubRel)
		if !ok {
			return p, err
		}
		c.Send(&packets.PubComp{PacketID: rel.PacketID})
	}
}

// NextPublish returns the next PUBLISH. If Manual is set, it is not acknowledged.
func (c *Client) NextPublish() *packets.Publish {
	c.T.Helper()
	if len(c.stash) > 0 || !c.Manual {
		return c.nextPublish()
	}
	p, err := c.readPastPubRel(c.limit())
	pub, ok := p.(*packets.Publish)
	if !ok {
		c.fatalf("awaiting PUBLISH, got %+v, %v", p, err)
	}
	return pub
}

// Receive returns the next PUBLISH, after it has completed the exchange of its QoS. Manual must be
// set.
func (c *Client) Receive() *packets.Publish {
	c.T.Helper()
	p := c.NextPublish()
	switch p.QoS {
	case 1:
		c.Send(&packets.PubAck{PacketID: p.PacketID})
	case 2:
		c.Send(&packets.PubRec{PacketID: p.PacketID})
		for released := uint16(0); released != p.PacketID; {
			released = Expect[*packets.PubRel](c).PacketID
			c.Send(&packets.PubComp{PacketID: released})
		}
	}
	return p
}

// Count acknowledges QoS 1 messages until none comes for a time, and returns how many came.
func (c *Client) Count(quiet time.Duration) (n int) {
	c.T.Helper()
	for ; ; n++ {
		p, err := c.Read(quiet)
		if errors.Is(err, errNothing) {
			return n
		}
		pub, ok := p.(*packets.Publish)
		if !ok {
			c.fatalf("awaiting PUBLISH, got %+v, %v", p, err)
		}
		c.Send(&packets.PubAck{PacketID: pub.PacketID})
	}
}

// ExpectNoMessage is ExpectNothing, except that a PUBREL may come.
func (c *Client) ExpectNoMessage(d time.Duration) {
	c.T.Helper()
	if len(c.stash) > 0 {
		c.fatalf("awaiting nothing, got %+v", c.stash[0])
	}
	if p, err := c.readPastPubRel(d); !errors.Is(err, errNothing) {
		c.fatalf("awaiting nothing, got %+v, %v", p, err)
	}
}

// AwaitEnd reads until the connection ends, and returns the DISCONNECT, or nil if none came.
func (c *Client) AwaitEnd() (d *packets.Disconnect) {
	c.T.Helper()
	for {
		p, err := c.Read(c.limit())
		if errors.Is(err, errNothing) {
			c.fatalf("awaiting the end: %v", err)
		}
		if err != nil {
			return d
		}
		if p, ok := p.(*packets.Disconnect); ok {
			d = p
		}
	}
}
