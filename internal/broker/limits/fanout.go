package limits

import (
	"cmp"
	"maps"
	"slices"

	"github.com/shoalmq/shoal/internal/base/memory"
	"github.com/shoalmq/shoal/internal/state/fanout"
	"github.com/shoalmq/shoal/internal/state/naming"
	"github.com/shoalmq/shoal/internal/state/session"
)

const (
	// MaxFanoutBytes is the limit of all lists together, if there is enough memory.
	MaxFanoutBytes = 64 << 20
	// maxOpenBytes limits the memory of the broadcasts whose publishers have no answer yet.
	// Store.Throttle cannot slow these publishers down, because no entry has reached the store.
	maxOpenBytes = 32 << 20
	// maxFailovers limits the failovers that sessions must remember because of the list.
	maxFailovers = 32
)

// Fanout counts the memory of a node's broadcasts, and decides when they are too many.
//
// The stored broadcasts of a tenant count as one of its queues, together with those that sessions
// have taken (Part). So do the broadcasts of no tenant. All fan-out logs together have a limit of
// memory. Beyond the limit, the oldest broadcasts of the longest log overflow into the queues of
// their sessions. At twice the limit, the publishers of the long logs wait for that.
//
// It takes no lock of its own, and does no I/O. The lock of the fan-out log guards it.
type Fanout struct {
	accounts     *Accounts
	stored       map[session.ID]struct{} // the messages that the store has
	tenants      map[string]*size        // of those messages
	limit, spare int                     // of their memory; spare is negative beyond the limit
	openBytes    int
}

// size is the size of the stored broadcasts of one tenant.
type size struct {
	account *Account
	queue   Size
	memory  int
}

// NewFanout returns an empty Fanout with a limit in bytes, which charges the lists to accounts.
func NewFanout(accounts *Accounts, limit int) *Fanout {
	return &Fanout{
		accounts: accounts, limit: limit, spare: limit,
		stored: make(map[session.ID]struct{}), tenants: make(map[string]*size),
	}
}

// TenantOf returns the tenant in whose list a message counts.
func TenantOf(m *session.Message) string {
	tenant, _ := naming.SplitTenant(m.TopicName)
	return tenant
}

// memoryOf returns about how much memory a message takes in the list.
func memoryOf(m *session.Message) int { return 512 + m.Memory() }

// openMemoryOf includes what an open broadcast needs besides, such as a goroutine.
func openMemoryOf(m *session.Message) int { return 4<<10 + m.Memory() }

// Open counts a broadcast whose publisher has no answer yet, until Close.
func (b *Fanout) Open(m *session.Message) { b.openBytes += openMemoryOf(m) }

// Close undoes Open.
func (b *Fanout) Close(m *session.Message) { b.openBytes -= openMemoryOf(m) }

// MayOpen reports whether there is space for another open broadcast.
func (b *Fanout) MayOpen() bool { return b.openBytes < memory.Buffer(maxOpenBytes) }

// IsStored reports whether the store has a message.
func (b *Fanout) IsStored(m *session.Message) bool {
	_, stored := b.stored[m.ID]
	return stored
}

// Store records that the store has a message, and reports whether that is new.
func (b *Fanout) Store(m *session.Message) (isNew bool) {
	if b.IsStored(m) {
		return false
	}
	b.stored[m.ID] = struct{}{}
	b.count(m, 1)
	return true
}

// Forget undoes Store, and reports whether that has made space.
func (b *Fanout) Forget(m *session.Message) (wasStored bool) {
	if !b.IsStored(m) {
		return false
	}
	delete(b.stored, m.ID)
	b.count(m, -1)
	return true
}

// count counts one more message, or one less.
func (b *Fanout) count(m *session.Message, n int) {
	s := b.tenants[TenantOf(m)]
	if s == nil {
		s = &size{account: b.accounts.Open(TenantOf(m))}
		b.tenants[s.account.Tenant()] = s
	}
	s.queue = s.queue.Plus(Size{Len: n, Bytes: n * m.Cost()})
	s.account.resizeList(int64(s.queue.Bytes))
	s.memory += n * memoryOf(m)
	b.spare -= n * memoryOf(m)
	if s.queue.Len == 0 {
		b.accounts.Close(s.account)
		delete(b.tenants, TenantOf(m))
	}
}

// LacksRoom reports whether the publisher of a message must wait.
func (b *Fanout) LacksRoom(m *session.Message) bool {
	s := b.tenants[TenantOf(m)]
	return !b.MayOpen() || s != nil && b.spare < -b.limit && s.memory > b.limit/len(b.tenants)
}

// HasRoomToSpare reports whether a message for few sessions may join the list of its tenant. The
// message must not bring the list near an overflow. Nor may the list count in a shared limit, since
// all its sessions would then pay for the messages of one.
func (b *Fanout) HasRoomToSpare(topic string) bool {
	tenant, _ := naming.SplitTenant(topic)
	s := b.tenants[tenant]
	return s != nil && b.spare > b.limit/4 && b.MayOpen() && !s.account.isLimited()
}

// Queue returns the size of a tenant's list as a queue.
func (b *Fanout) Queue(tenant string) Size {
	if s := b.tenants[tenant]; s != nil {
		return s.queue
	}
	return Size{}
}

// Overflow returns the broadcasts that must leave a list that is too long. list has the stored
// ones, the oldest first.
func (b *Fanout) Overflow(list []*fanout.Broadcast) []*fanout.Broadcast {
	var excess map[session.ID]bool
	if b.spare < 0 {
		longest := slices.MaxFunc(slices.Collect(maps.Values(b.tenants)), func(x, y *size) int {
			return cmp.Compare(x.memory, y.memory)
		})
		excess = oldest(list, longest.account.Tenant(), b.limit/4-b.spare, memoryOf)
	}
	failovers := make(map[uint64]bool)
	for _, bc := range list {
		failovers[bc.FailedAt] = true
	}
	return slices.DeleteFunc(slices.Clone(list), func(bc *fanout.Broadcast) bool {
		isOld := len(failovers) > maxFailovers && bc.FailedAt == list[0].FailedAt
		return !isOld && !excess[bc.Msg.ID]
	})
}

// OldestBroadcasts returns the first messages of a tenant in a list, until they have some bytes as
// a queue.
func OldestBroadcasts(list []*fanout.Broadcast, tenant string, bytes int) map[session.ID]bool {
	return oldest(list, tenant, bytes, (*session.Message).Cost)
}

func oldest(list []*fanout.Broadcast, tenant string, bytes int, size func(*session.Message) int,
) map[session.ID]bool {
	found := make(map[session.ID]bool)
	for _, bc := range list {
		if bytes > 0 && TenantOf(bc.Msg) == tenant && !found[bc.Msg.ID] {
			found[bc.Msg.ID] = true
			bytes -= size(bc.Msg)
		}
	}
	return found
}
