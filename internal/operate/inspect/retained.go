package inspect

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/shoalmq/shoal/internal/broker/bans"
	"github.com/shoalmq/shoal/internal/broker/membership"
	"github.com/shoalmq/shoal/internal/broker/monitor"
	core "github.com/shoalmq/shoal/internal/state/session"
	"github.com/shoalmq/shoal/topics"
)

// Every node has all retained messages and all bans, so these lists ask no other node.

// checkPlainFilter returns an error unless a filter is valid and not shared.
func checkPlainFilter(filter string) error {
	if err := topics.ValidateFilter(filter); err != nil {
		return invalid("the filter is %.200q: %v", filter, err)
	}
	if strings.HasPrefix(filter, sharePrefix) {
		return invalid("the filter is %.200q; leave out $share and the ShareName", filter)
	}
	return nil
}

// RetainedMessages returns a page of retained messages. Their keys are their topics.
func (in *Inspector) RetainedMessages(ctx context.Context, q RetainedQuery, p Paging,
) (Page[monitor.MessageInfo], error) {
	if err := checkPlainFilter(q.Filter); err != nil && q.Filter != "" {
		return Page[monitor.MessageInfo]{}, err
	}
	return localPage(ctx, in, "retained messages", p, func(after string, p *part[monitor.MessageInfo]) {
		now := in.b.Nano()
		in.b.RetainedStore().From(q.Filter, after, func(topic string, m *core.Message) bool {
			if topic == after || m.Expired(now) {
				return true
			}
			info := in.b.DescribeRetained(m, q.Payloads)
			return p.add(topic, &info, messageSize(&info))
		})
	})
}

// RetainedLevels returns a page of the levels below a prefix. In the order of topics.Names, all
// topics below a level follow it directly, and precede the level with U+0000 appended. That is the
// key of the level.
func (in *Inspector) RetainedLevels(ctx context.Context, prefix string, p Paging,
) (Page[RetainedLevel], error) {
	if prefix != "" && (topics.ValidateName(prefix) != nil || !strings.HasSuffix(prefix, "/")) {
		return Page[RetainedLevel]{}, invalid("the prefix is %.200q; use \"\", or a topic without "+
			"wildcards that ends with a slash", prefix)
	}
	return localPage(ctx, in, "retained levels", p, func(after string, p *part[RetainedLevel]) {
		if !strings.HasPrefix(after, prefix) {
			after = prefix
		}
		var level levelCount
		add := func() bool {
			p.Work += level.Messages / 8
			return level.Messages == 0 || p.add(level.Topic+"\x00", &level.RetainedLevel, len(level.Topic))
		}
		now := in.b.Nano()
		in.b.RetainedStore().From("", after, func(topic string, m *core.Message) bool {
			rest, isBelow := strings.CutPrefix(topic, prefix)
			if !isBelow || m.Expired(now) {
				return isBelow
			}
			name, below, deeper := strings.Cut(rest, "/")
			if name != level.Name || level.Messages == 0 {
				if !add() {
					return false
				}
				level = levelCount{RetainedLevel: RetainedLevel{Name: name, Topic: prefix + name}}
			}
			level.count(m, below, deeper)
			return true
		})
		add()
	})
}

// levelCount counts the messages of one level, which come in order.
type levelCount struct {
	RetainedLevel
	lastChild string
}

// count counts a message. If its topic is deeper than the level, below is the rest of it.
func (l *levelCount) count(m *core.Message, below string, deeper bool) {
	l.Messages, l.Bytes = l.Messages+1, l.Bytes+int64(len(m.Payload))
	child, _, _ := strings.Cut(below, "/")
	if !deeper {
		l.Retained = true
	} else if l.Children == 0 || child != l.lastChild {
		l.Children++
		l.lastChild = child
	}
}

// deleteAtOnce is how many retained messages are deleted before the caller waits for the store.
const deleteAtOnce = 256

// DeleteRetained deletes the retained messages that match a filter now.
func (in *Inspector) DeleteRetained(ctx context.Context, filter string) (deleted int, err error) {
	if err := in.begin(ctx); err != nil {
		return 0, err
	}
	if err := checkPlainFilter(filter); err != nil {
		return 0, err
	}
	var names []string
	flush := func() bool {
		var n int
		n, err = in.b.DeleteRetained(ctx, names)
		deleted += n
		names = names[:0]
		return err == nil
	}
	if in.isWitness() {
		return 0, membership.ErrWitness
	}
	in.b.RetainedStore().Match(filter, func(topic string, _ *core.Message) bool {
		names = append(names, topic)
		return len(names) < deleteAtOnce || flush()
	})
	if err == nil && len(names) > 0 {
		flush()
	}
	return deleted, err
}

// Bans returns a page of the bans that contain a text.
func (in *Inspector) Bans(ctx context.Context, text string, p Paging) (Page[bans.Ban], error) {
	return localPage(ctx, in, "bans", p, func(after string, p *part[bans.Ban]) {
		wanted := newSearch(text)
		list, now := in.b.BanList().Sorted(), time.Now()
		first, found := slices.BinarySearchFunc(list, after, func(b bans.Ban, key string) int {
			return strings.Compare(banKey(&b), key)
		})
		if found {
			first++
		}
		for i := first; i < len(list); i++ {
			ban := &list[i]
			p.Work++
			address := ""
			if ban.Address.IsValid() {
				address = ban.Address.String()
			}
			if ban.IsActive(now) && wanted.in(ban.ClientID, ban.Principal, address, ban.Reason) &&
				!p.add(banKey(ban), ban, len(ban.Reason)) {
				return
			}
		}
	})
}

// banKey returns a key in the order of BanList.Sorted. It is hexadecimal, because the names in a
// ban may be any bytes.
func banKey(ban *bans.Ban) string {
	addr := ban.Address.Addr()
	return fmt.Sprintf("%x %x %03d %x %03d", ban.ClientID, ban.Principal, addr.BitLen(), addr.AsSlice(),
		ban.Address.Bits()+1)
}
