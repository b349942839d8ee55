package access

import (
	"math/rand/v2"
	"time"

	"github.com/shoalmq/shoal/packets"
)

// PublishKey is what the Authorizer is asked about a PUBLISH.
type PublishKey struct {
	Topic  string
	QoS    packets.QoS
	Retain bool
}

func (p PublishKey) bytes() int { return 96 + len(p.Topic) }

// PublishAnswer is what the Authorizer has said: Success, or the reason code of a refusal.
type PublishAnswer struct {
	Code   packets.ReasonCode
	Reason string
}

// Validity says how an PublishAnswer of a PublishCache may be used.
type Validity uint8

// The values of Validity.
const (
	NotCached    Validity = iota // there is no PublishAnswer
	CacheExpired                 // it holds only if the Authorizer is asked again, in vain
	CacheValid
)

const (
	// CacheTime is how long a decision of the Authorizer is valid.
	CacheTime = time.Minute
	// keepTime is how long it is kept after that, in case the Authorizer cannot decide.
	keepTime = time.Hour
	// failurePause is how long expired answers count as valid after the Authorizer has failed, so
	// that not every message waits for it.
	failurePause = 10 * time.Second

	// A PublishCache holds about 20,000 topics, or 80 while memory is scarce.
	cacheBytes, scarceCacheBytes = 2 << 20, 8 << 10
	// About 300 of them may be topics that the client has not used lately. A client that never
	// repeats a topic would otherwise fill its cache.
	idleBytes = 32 << 10
	// A full cache takes one in so many new answers.
	admittedOneIn = 8
)

// PublishCache has the answers for the recent topics of a client. The zero value is empty. Its
// times are nanoseconds of one steady clock.
type PublishCache struct {
	Epoch    uint32 // in which the answers hold
	Discards uint32 // how often all decisions about the client had been discarded before them
	round    uint32 // the number of calls of Expire
	answers  map[PublishKey]datedAnswer
	bytes    int

	sweptAt, pausedUntil int64
}

type datedAnswer struct {
	PublishAnswer
	at    int64
	round uint32
}

// Expire makes all answers expire now.
func (c *PublishCache) Expire() { c.round++ }

// Failed notes that the Authorizer could not decide.
func (c *PublishCache) Failed(now int64) { c.pausedUntil = now + int64(failurePause) }

// Get returns the answer for a PUBLISH.
func (c *PublishCache) Get(p PublishKey, now int64) (PublishAnswer, Validity) {
	a, isKnown := c.answers[p]
	switch age := time.Duration(now - a.at); {
	case !isKnown || age > CacheTime+keepTime:
		return PublishAnswer{}, NotCached
	case age <= CacheTime && a.round == c.round, now < c.pausedUntil:
		return a.PublishAnswer, CacheValid
	}
	return a.PublishAnswer, CacheExpired
}

// Add makes space seldom, and by removing random answers. A gateway that goes round more topics
// than the cache holds would otherwise replace each answer before it needs it again.
func (c *PublishCache) Add(p PublishKey, a PublishAnswer, now int64, isMemoryScarce bool) {
	if c.answers == nil || time.Duration(now-c.sweptAt) > CacheTime {
		c.sweep(now)
	}
	if _, isKnown := c.answers[p]; isKnown {
		c.remove(p)
	}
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
			c.remove(other)
			if c.bytes <= limit {
				break
			}
		}
	}
	c.answers[p] = datedAnswer{a, now, c.round}
}

func (c *PublishCache) remove(p PublishKey) {
	delete(c.answers, p)
	c.bytes -= p.bytes()
}

// sweep keeps the answers that were given since the last sweep, and idleBytes of the others. Only
// Add calls it, so nothing is removed while the Authorizer fails. It makes a new map, because a map
// does not shrink.
func (c *PublishCache) sweep(now int64) {
	kept := make(map[PublishKey]datedAnswer)
	idle := 0
	c.bytes = 0
	for p, a := range c.answers {
		if a.at < c.sweptAt {
			if idle >= idleBytes || time.Duration(now-a.at) > CacheTime+keepTime {
				continue
			}
			idle += p.bytes()
		}
		kept[p] = a
		c.bytes += p.bytes()
	}
	c.answers, c.sweptAt = kept, now
}
