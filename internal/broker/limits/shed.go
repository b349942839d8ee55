package limits

import "time"

const (
	// ShedInterval is the shortest time between two measurements.
	ShedInterval = 20 * time.Millisecond
	// HarmlessBytes is what any client may hold without step 3.
	HarmlessBytes = 64 << 10

	// allowanceShare is the memory limit divided by the allowance. reserveAllowanceShare replaces
	// it while only the reserve is left.
	allowanceShare        = 4
	reserveAllowanceShare = 16
	// growthShare is the memory limit divided by the growth that causes a measurement.
	growthShare = 32
	// grace is how long a client may hold too much before step 3.
	grace = time.Second
)

// Shedder decides who pays when the clients of a broker together hold too much memory.
//
// With a memory limit, what waits in memory for all clients together has a part of that limit, the
// allowance. Without it, a few clients that do not read would take the broker to the point where it
// refuses everybody. Beyond the allowance, the clients that hold the most pay:
//
//  1. Queues that cannot go to the disk lose their oldest unsent messages, in the tenants that
//     hold the most. Protected ones refuse their publishers instead.
//  2. No client gets much more in flight, or much of its backlog into memory.
//  3. If only the reserve is left, a client that acknowledges nothing is disconnected. While the
//     broker refuses everybody, so is one that does acknowledge.
//  4. Stored messages in flight stay in memory, even after a disconnection and a restart, and are
//     never dropped. If they are many, large messages are refused, and stay in their backlogs.
//
// The accounts of quota.go cannot decide this: they count backlogs on the disk, and a message once
// for each session that shares it. So one goroutine measures the sessions when memory grows. It
// decides for the sessions S of one broker. The zero value is ready for use, by one goroutine.
type Shedder[S comparable] struct {
	lowest   uint64 // the least memory since the last measurement
	exceeded bool   // the clients exceeded the allowance at the last measurement
	// large has the sessions that held too much memory at the last measurement, while only the
	// reserve was left. If such a session still holds too much after the grace, and its client has
	// acknowledged nothing since the observation, the client is disconnected (step 3).
	large map[S]observation
}

// observation records how many acknowledgements a client had sent at one moment.
type observation struct {
	at   time.Time
	acks uint32
}

// IsDue reports whether the sessions must be measured now. The arguments are those of a
// memory.Budget.
func (sh *Shedder[S]) IsDue(used, live, limit uint64, isOver bool) bool {
	// The first stops growing at the collector's limit, and the second lags by one collection.
	now := used + live
	sh.lowest = min(sh.lowest, now)
	hasGrown := now-sh.lowest >= limit/growthShare && used >= limit/allowanceShare
	if !hasGrown && !sh.exceeded && !isOver {
		return false
	}
	sh.lowest = now
	return true
}

// ShedMemory is the state of the broker's memory.Budget.
type ShedMemory struct {
	Limit             int64
	QueuedLimit       int64 // of all queues together, or 0
	InReserve, IsOver bool
}

// ShedSteps are what the broker does after a measurement.
type ShedSteps[S any] struct {
	Cuts           []ShedCut[S] // step 1
	IsShort        bool         // step 2
	Disconnect     []S          // step 3
	HoldsBackLarge bool         // step 4
}

// ShedCut says how much a session drops of what cannot go to the disk.
type ShedCut[S any] struct {
	Session     S
	Part        float64 // from 0 to 1
	QueuedBytes int64   // that part of its queue, by MemoryOf
	Pages       bool    // see Holder
}

// Decide returns the steps that are due.
func (sh *Shedder[S]) Decide(all *Holdings[S], m ShedMemory, now time.Time) ShedSteps[S] {
	inReserve := m.InReserve || m.IsOver
	allowance := max(m.Limit/allowanceShare, m.QueuedLimit)
	if inReserve {
		allowance = m.Limit / reserveAllowanceShare
	}
	steps := ShedSteps[S]{
		IsShort: all.unpaged+all.paged > allowance, HoldsBackLarge: all.lasting > allowance*3/2,
	}
	levels := all.levelsOfTenants(allowance)
	for _, h := range all.holders {
		if most := levels[h.Tenant]; h.unpaged() > most {
			part := 1 - float64(most)/float64(h.unpaged())
			cut := ShedCut[S]{h.Session, part, int64(part * float64(h.queued)), h.Pages}
			steps.Cuts = append(steps.Cuts, cut)
		}
	}
	sum := all.unpaged + all.buffers
	sh.exceeded = sum+all.paged > allowance
	before := sh.large
	sh.large = make(map[S]observation)
	most := max(level(all.mostReleasable(), sum, allowance), HarmlessBytes)
	for _, h := range all.holders {
		if !inReserve || h.releasable() <= most || h.IsProtected { // its queue could end with it
			continue
		}
		since, wasLarge := before[h.Session]
		if wasLarge && now.Sub(since.at) < grace {
			sh.large[h.Session] = since
			continue
		}
		if wasLarge && (h.Acknowledgements == since.acks || m.IsOver) {
			steps.Disconnect = append(steps.Disconnect, h.Session)
		}
		sh.large[h.Session] = observation{now, h.Acknowledgements}
	}
	return steps
}
