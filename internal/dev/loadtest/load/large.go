//go:build linux

package load

import "github.com/shoalmq/shoal/internal/testkit/wire"

// Of a large packet, a client keeps only the beginning and the last byte, which is all that intact
// checks. Otherwise 200 subscribers of 8 MB would need 1.6 GB, and take the broker's time for that.
const (
	largeFrom = 1 << 20
	keptHead  = 4 << 10
)

// largePacket is a packet of at least largeFrom bytes that is arriving.
type largePacket struct {
	head          []byte
	size, missing int
}

// beginLarge returns the large packet with which b begins, or nil if there is none or too little of
// it has arrived. b has no complete packet.
func beginLarge(b []byte) *largePacket {
	if len(b) < keptHead {
		return nil
	}
	remaining, n := wire.Varint(b[1:])
	size := 1 + n + remaining
	if size < largeFrom {
		return nil
	}
	return &largePacket{
		head: append([]byte(nil), b[:keptHead]...), size: size, missing: size - len(b),
	}
}

// continueLarge takes the next bytes of c.large, and handles the packet after the last one.
func (c *client) continueLarge(b []byte) (used int) {
	p := c.large
	used = min(len(b), p.missing)
	p.missing -= used
	if p.missing > 0 {
		return used
	}
	c.large = nil
	if len(c.r.largeBuf) < p.size {
		c.r.largeBuf = make([]byte, p.size)
	}
	whole := c.r.largeBuf[:p.size]
	copy(whole, p.head)
	whole[p.size-1] = b[used-1]
	c.receive(whole)
	return used
}
