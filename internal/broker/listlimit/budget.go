// Package listlimit counts the memory of a node's broadcasts, and decides when they are too many.
//
// The stored broadcasts of a tenant count as one of its queues, together with those that sessions
// have taken (quota.Part). So do the broadcasts of no tenant. All lists together have a limit of
// memory. Beyond the limit, the oldest broadcasts of the longest list overflow into the queues of
// their sessions. At twice the limit, the publishers of the long lists wait for that.
//
// A Budget takes no lock of its own, and does no I/O. The lock of the list guards it.
package listlimit

import (
	"cmp"
	"maps"
	"slices"

	"github.com/shoalmq/shoal/internal/base/memory"
	"github.com/shoalmq/shoal/internal/broker/quota"
	"github.com/shoalmq/shoal/internal/broker/tenancy"
	"github.com/shoalmq/shoal/internal/state/broadcast"
	"github.com/shoalmq/shoal/internal/state/session"
)

const (
	// MaxBytes is the limit of all lists together, if there is enough memory.
	MaxBytes = 64 << 20
	// maxOpenBytes limits the memory of the broadcasts whose publishers have no answer yet.
	// Store.Throttle cannot slow these publishers down, because no entry has reached the store.
	maxOpenBytes = 32 << 20
	// maxFailovers limits the failovers that sessions must remember because of the list.
	maxFailovers = 32
)

// Budget counts the broadcasts of a node.
type Budget struct {
	accounts     *quota.Accounts
	stored       map[session.ID]struct{} // the messages that the store has
	tenants      map[string]*size        // of those messages
	limit, spare int                     // of their memory; spare is negative beyond the limit
	openBytes    int
}

// size is the size of the stored broadcasts of one tenant.
type size struct {
	account *quota.Account
	queue   quota.Size
	memory  int
}

// New returns an empty Budget with a limit in bytes, which charges the lists to accounts.
func New(accounts *quota.Accounts, limit int) *Budget {
	return &Budget{
		accounts: accounts, limit: limit, spare: limit,
		stored: make(map[session.ID]struct{}), tenants: make(map[string]*size),
	}
}

// TenantOf returns the tenant in whose list a message counts.
func TenantOf(m *session.Message) string {
	tenant, _ := tenancy.Split(m.TopicName)
	return tenant
}

// memoryOf returns about how much memory a message takes in the list.
func memoryOf(m *session.Message) int { return 512 + m.Memory() }

// openMemoryOf includes what an open broadcast needs besides, such as a goroutine.
func openMemoryOf(m *session.Message) int { return 4<<10 + m.Memory() }

// Open counts a broadcast whose publisher has no answer yet, until Close.
func (b *Budget) Open(m *session.Message) { b.openBytes += openMemoryOf(m) }

// Close undoes Open.
func (b *Budget) Close(m *session.Message) { b.openBytes -= openMemoryOf(m) }

// MayOpen reports whether there is room for another open broadcast.
func (b *Budget) MayOpen() bool { return b.openBytes < memory.Buffer(maxOpenBytes) }

// IsStored reports whether the store has a message.
func (b *Budget) IsStored(m *session.Message) bool {
	_, stored := b.stored[m.ID]
	return stored
}

// Store records that the store has a message, and reports whether that is new.
func (b *Budget) Store(m *session.Message) (isNew bool) {
	if b.IsStored(m) {
		return false
	}
	b.stored[m.ID] = struct{}{}
	b.count(m, 1)
	return true
}

// Forget undoes Store, and reports whether that has made room.
func (b *Budget) Forget(m *session.Message) (wasStored bool) {
	if !b.IsStored(m) {
		return false
	}
	delete(b.stored, m.ID)
	b.count(m, -1)
	return true
}

// count counts one more message, or one less.
func (b *Budget) count(m *session.Message, n int) {
	s := b.tenants[TenantOf(m)]
	if s == nil {
		s = &size{account: b.accounts.Open(TenantOf(m))}
		b.tenants[s.account.Tenant()] = s
	}
	s.queue = s.queue.Plus(quota.Size{Len: n, Bytes: n * m.Cost()})
	s.account.ResizeList(int64(s.queue.Bytes))
	s.memory += n * memoryOf(m)
	b.spare -= n * memoryOf(m)
	if s.queue.Len == 0 {
		b.accounts.Close(s.account)
		delete(b.tenants, TenantOf(m))
	}
}

// LacksRoom reports whether the publisher of a message must wait.
func (b *Budget) LacksRoom(m *session.Message) bool {
	s := b.tenants[TenantOf(m)]
	return !b.MayOpen() || s != nil && b.spare < -b.limit && s.memory > b.limit/len(b.tenants)
}

// HasRoomToSpare reports whether a message for few sessions may join the list of its tenant. The
// message must not bring the list near an overflow. Nor may the list count in a shared limit, since
// all its sessions would then pay for the messages of one.
func (b *Budget) HasRoomToSpare(topic string) bool {
	tenant, _ := tenancy.Split(topic)
	s := b.tenants[tenant]
	return s != nil && b.spare > b.limit/4 && b.MayOpen() && !s.account.IsLimited()
}

// Queue returns the size of a tenant's list as a queue.
func (b *Budget) Queue(tenant string) quota.Size {
	if s := b.tenants[tenant]; s != nil {
		return s.queue
	}
	return quota.Size{}
}

// Overflow returns the broadcasts that must leave a list that is too long. list has the stored
// ones, the oldest first.
func (b *Budget) Overflow(list []*broadcast.Broadcast) []*broadcast.Broadcast {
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
	return slices.DeleteFunc(slices.Clone(list), func(bc *broadcast.Broadcast) bool {
		isOld := len(failovers) > maxFailovers && bc.FailedAt == list[0].FailedAt
		return !isOld && !excess[bc.Msg.ID]
	})
}

// Oldest returns the first messages of a tenant in a list, until they have some bytes as a queue.
func Oldest(list []*broadcast.Broadcast, tenant string, bytes int) map[session.ID]bool {
	return oldest(list, tenant, bytes, (*session.Message).Cost)
}

func oldest(list []*broadcast.Broadcast, tenant string, bytes int, size func(*session.Message) int,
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
