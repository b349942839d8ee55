package delayed

import (
	"context"
	"fmt"
	"strings"
	"sync"
	"time"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/internal/base/sorted"
	"github.com/shoalmq/shoal/internal/base/syncx"
)

// slot is the place of a message in the schedule.
type slot struct {
	position string // the time and the ID, so that it sorts by both
	due      time.Time
	size     int64
	tenant   string
	user     string
}

// Key implements sorted.Keyed.
func (s *slot) Key() string { return s.position }

func (s *slot) id() string {
	_, id, _ := strings.Cut(s.position, "-")
	return id
}

func positionOf(m *Message) string { return fmt.Sprintf("%016x-%s", m.Due.UnixNano(), m.ID) }

// schedule has the messages of the table in the order of their times. Every node has one.
type schedule struct {
	mu      sync.Mutex
	slots   sorted.Set[*slot]
	byID    map[string]*slot
	bytes   int64
	tenants usage
}

// set adds or moves a message, or removes it if s is nil.
func (c *schedule) set(id string, s *slot) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if old := c.byID[id]; old != nil {
		c.slots.Delete(old.position)
		delete(c.byID, id)
		c.bytes -= old.size
		c.tenants.add(old.tenant, -1, -old.size)
	}
	if s == nil {
		return
	}
	if c.byID == nil {
		c.byID = make(map[string]*slot)
	}
	c.slots.Put(s)
	c.byID[s.id()] = s
	c.bytes += s.size
	c.tenants.add(s.tenant, 1, s.size)
}

func (c *schedule) replace(other *schedule) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.slots = other.slots
	c.byID = other.byID
	c.bytes = other.bytes
	c.tenants = other.tenants
}

// after returns up to n slots that follow a position.
func (c *schedule) after(position string, n int) (list []*slot) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for s := range c.slots.From(position + "\x00") {
		list = append(list, s)
		if len(list) == n {
			break
		}
	}
	return list
}

// totalsWithout returns the number and the size of the messages other than one.
func (c *schedule) totalsWithout(id string) (n int, bytes int64) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if s := c.byID[id]; s != nil {
		return len(c.byID) - 1, c.bytes - s.size
	}
	return len(c.byID), c.bytes
}

// follow brings the schedule up to date with the table. Reads fail only when the watch ends.
func (p *Publisher) follow(ctx context.Context, table *shoal.Table, ids []string) {
	defer syncx.Notify(p.changed)
	for _, id := range ids {
		if r, err := table.Get(ctx, id); err == nil {
			scheduleOf(p).set(id, p.slotOf(r))
		}
	}
	if ids != nil {
		return
	}
	fresh := new(schedule)
	const pageLen = 4 // a page is a copy, and each record may have maxSize
	for o := (shoal.TableListOptions{Limit: pageLen}); ; {
		page, err := table.List(ctx, o)
		if err != nil {
			return
		}
		for _, r := range page {
			fresh.set(r.Key, p.slotOf(r))
			o.After = r.Key
		}
		if len(page) < o.Limit {
			scheduleOf(p).replace(fresh)
			return
		}
	}
}

// slotOf returns nil for a record that does not exist or cannot be read.
func (p *Publisher) slotOf(r shoal.Record) *slot {
	if r.Version == 0 {
		return nil
	}
	m, err := decode(r)
	if err != nil {
		p.cfg.Logger.Error("a delayed message is not published", "error", err)
		return nil
	}
	s := &slot{position: positionOf(&m), due: m.Due, size: int64(len(r.Value)), tenant: m.tenant()}
	if m.login != nil {
		s.user = m.login.Name
	}
	return s
}

// scheduleOf returns the schedule of a Publisher; see partsOf in package shoal.
func scheduleOf(p *Publisher) *schedule { return p.schedule.(*schedule) }
