package rights

import (
	"math/rand/v2"
	"time"

	"github.com/shoalmq/shoal/packets"
)

// Publish is what the Authorizer is asked about a PUBLISH.
type Publish struct {
	Topic  string
	QoS    packets.QoS
	Retain bool
}

func (p Publish) bytes() int { return 80 + len(p.Topic) }

// Answer is what the Authorizer has said: Success, or the reason code of a refusal.
type Answer struct {
	Code   packets.ReasonCode
	Reason string
}

// PublishCache has the answers for the recent topics of a client. The zero value is empty.
type PublishCache struct {
	Epoch   uint32 // in which the answers hold
	until   time.Time
	answers map[Publish]Answer
	bytes   int
}

const (
	// A PublishCache holds about 20,000 topics, or 80 while memory is scarce.
	cacheBytes, scarceCacheBytes = 2 << 20, 8 << 10
	// A full one takes one in so many new answers.
	admittedOneIn = 8
)

// Expire forgets all answers if the epoch has changed, or if it last did so more than maxAge ago.
// It must be called before Get and Add.
func (c *PublishCache) Expire(epoch uint32, now time.Time, maxAge time.Duration) {
	if c.answers == nil || c.Epoch != epoch || now.After(c.until) {
		*c = PublishCache{Epoch: epoch, until: now.Add(maxAge), answers: make(map[Publish]Answer)}
	}
}

// Get returns the answer for a PUBLISH.
func (c *PublishCache) Get(p Publish) (_ Answer, isKnown bool) {
	a, isKnown := c.answers[p]
	return a, isKnown
}

// Add makes room seldom, and by removing random answers. A gateway that goes round more topics than
// the cache holds would otherwise replace each answer before it needs it again.
func (c *PublishCache) Add(p Publish, a Answer, isMemoryScarce bool) {
	limit := cacheBytes
	if isMemoryScarce {
		limit = scarceCacheBytes
	}
	isFull := c.bytes <= limit && c.bytes+p.bytes() > limit
	if isFull && rand.N(admittedOneIn) > 0 {
		return
	}
	c.bytes += p.bytes()
	if c.bytes > limit {
		for other := range c.answers {
			delete(c.answers, other)
			c.bytes -= other.bytes()
			if c.bytes <= limit {
				break
			}
		}
	}
	c.answers[p] = a
}
