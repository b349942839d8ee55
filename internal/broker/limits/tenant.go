package limits

import (
	"hash/maphash"
	"math"
	"time"
)

// kind is a kind of place that a client takes.
type kind int

const (
	connections kind = iota
	sessions
	subscriptions
	kinds
)

// counts has a number for each kind.
type counts [kinds]int64

func (c *counts) add(other counts) {
	for k := range kinds {
		c[k] += other[k]
	}
}

func (c *counts) raise(other counts) {
	for k := range kinds {
		c[k] = max(c[k], other[k])
	}
}

// unlimited is the most that a node may have without a limit.
const unlimited = math.MaxInt64

// lower returns the lower of two limits, of which 0 is none.
func lower(a, b int64) int64 {
	if a == 0 || b == 0 {
		return max(a, b)
	}
	return min(a, b)
}

const (
	// tenantGrace is how long a place is kept for a client that is offline.
	tenantGrace = time.Minute
	// settleTime is the time after a change of the limits in which the reports of all nodes arrive.
	settleTime = time.Second
	// minEnded is the number of ended sessions that even a small tenant remembers.
	minEnded = 1024
)

// tenant is what a node knows of one tenant. Limiter.mu guards all fields but account and rate.
type tenant struct {
	name    string
	account *Account
	rate    sharedRateLimiter
	policy  TenantPolicy
	usedAt  time.Time

	clients  map[string][]*TenantAdmission // by ClientID; there are several during a takeover
	leaving  map[string]time.Time          // since when these clients connect to another node
	reserved int64                         // sessions that are admitted, and not in the account yet
	traffic  TenantTraffic                 // of ended connections, since the last TakeTraffic

	reservations reservations // of the clients for which the other nodes are being asked

	refusedConnections uint64
	effects            [len(effects)]effect // see tenant_reached.go

	reported report            // the last one of this node
	others   map[string]report // by node

	// A lowered limit throws nobody out. So a client that returns is admitted up to kept, which is
	// what the tenant had when the limit was lowered. It shrinks to the most that the tenant has
	// had in this period and the one before, each as long as grace.
	limits           counts // as observe has last seen them
	kept             counts
	settledAt        time.Time
	peak, peakBefore counts
	periodEnd        time.Time
	// ended and endedBefore have the sessions that have ended in these periods. They have hashes,
	// because a client can make a ClientID 65,535 bytes long.
	ended, endedBefore map[uint64]struct{}

	// The clients of a failed node need time to connect again. So until heldUntil, a new client is
	// admitted only if there would also be space beside held, which is what the tenant had before,
	// and beside the newcomers, which are the new clients that have connected since.
	held      counts
	heldUntil time.Time
	newcomers int64 // on this node
}

// local returns the counts of this node.
func (t *tenant) local() counts {
	return counts{
		connections:   int64(len(t.clients)),
		sessions:      t.account.Used(Sessions) + t.reserved,
		subscriptions: t.account.Used(Subscriptions),
	}
}

// total returns the counts of the cluster, by the last reports.
func (t *tenant) total() counts { return t.withOthers(t.local()) }

func (t *tenant) withOthers(sum counts) counts {
	for _, r := range t.others {
		sum.add(r.counts)
	}
	return sum
}

func (t *tenant) places() (all []*TenantAdmission) {
	for _, places := range t.clients {
		all = append(all, places...)
	}
	return all
}

// observe brings kept up to date with the limits and the counts.
func (t *tenant) observe(limits counts, now time.Time) {
	total := t.total()
	for k := range kinds {
		if limits[k] != t.limits[k] && lower(limits[k], t.limits[k]) == limits[k] {
			t.settledAt = now.Add(settleTime)
		}
	}
	t.limits = limits
	if now.Before(t.settledAt) {
		t.kept.raise(total)
	}
	t.peak.raise(total)
	if now.Before(t.periodEnd) {
		return
	}
	for k := range kinds {
		t.kept[k] = min(t.kept[k], max(t.peak[k], t.peakBefore[k]))
	}
	t.peakBefore = t.peak
	t.peak = total
	t.periodEnd = now.Add(tenantGrace)
	t.endedBefore = t.ended
	t.ended = nil
}

func (t *tenant) noteEnded(clientID string) {
	if int64(len(t.ended)) >= minEnded+max(t.peak[sessions], t.peakBefore[sessions]) {
		t.endedBefore = t.ended
		t.ended = nil
	}
	if t.ended == nil {
		t.ended = make(map[uint64]struct{})
	}
	t.ended[maphash.String(endedSeed, clientID)] = struct{}{}
}

var endedSeed = maphash.MakeSeed()

// hasEnded reports whether the session of a client has ended a short time ago.
func (t *tenant) hasEnded(clientID string) bool {
	hash := maphash.String(endedSeed, clientID)
	_, now := t.ended[hash]
	_, before := t.endedBefore[hash]
	return now || before
}

// hold keeps the places that the tenant has, before those on a failed node are forgotten. It takes
// this node's last report, because the present counts may include sessions of the failed node.
func (t *tenant) hold(now time.Time) {
	if !now.Before(t.heldUntil) {
		t.held = counts{}
	}
	t.held.raise(t.withOthers(t.reported.counts))
	t.heldUntil = now.Add(tenantGrace)
	// No node has counted in held the clients that have connected since the last report.
	t.newcomers = max(0, t.local()[connections]-t.reported.counts[connections])
}

// most returns how many places of a kind may be taken on this node in all.
func (t *tenant) most(k kind, others *peerCounts, returning bool, now time.Time) int64 {
	limit := t.limits[k]
	if limit == 0 {
		return unlimited
	}
	elsewhere := others.counts[k]
	for _, node := range others.silent {
		elsewhere += t.others[node].counts[k]
	}
	if returning {
		return max(limit, t.kept[k], others.kept[k]) - elsewhere
	}
	most := limit - elsewhere
	if !now.Before(t.heldUntil) {
		return most
	}
	free := limit - t.held[k]
	if k != subscriptions {
		free -= t.newcomers + others.newcomers
	}
	return min(most, t.local()[k]+free)
}

// isIdle reports whether the tenant has had nothing for so long that it can be forgotten.
func (t *tenant) isIdle(now time.Time) bool {
	if len(t.clients) > 0 || len(t.others) > 0 || !t.account.isEmpty() {
		t.usedAt = now
	}
	return now.Sub(t.usedAt) > 2*tenantGrace && t.traffic == TenantTraffic{}
}
