package inspect

import (
	"cmp"
	"context"
	"encoding/base64"
	"encoding/json"
	"slices"
	"strings"
	"time"

	"github.com/shoalmq/shoal/internal/base/errs"
)

// Each item of a list has a key, by which the list is sorted. A cursor has the key of the last
// item. For a page, each node sends its first items after that key, which it finds in a sorted
// index. So the cost of a page does not depend on the length of the list, and no node keeps
// anything between two pages. Sorted clients have no index; see ranked.go.

const (
	defaultLimit = 100
	// MaxLimit is the most items on a page.
	MaxLimit = 1000
	// maxPageBytes is the approximate size above which a page, or the part of a node, ends.
	maxPageBytes = 1 << 20
	// maxExamined is how many entries a node examines for one request.
	maxExamined = 8192
	// searchTime is how long a page is continued with further requests while it is not full.
	searchTime = 2 * time.Second
)

// cursor is the content of Paging.Cursor.
type cursor struct {
	List   string       // the name of the list
	After  string       // the key of the last entry that was examined
	Silent []Unanswered `json:",omitempty"`
}

func (c *cursor) String() string {
	data, _ := json.Marshal(c) // it has only strings
	return base64.RawURLEncoding.EncodeToString(data)
}

// parsePaging returns the cursor and the limit.
func parsePaging(list string, p Paging) (c cursor, limit int, _ error) {
	if p.Limit < 0 {
		return c, 0, invalid("the limit is %d; use 1 to %d, or 0 for %d", p.Limit, MaxLimit,
			defaultLimit)
	}
	limit = min(cmp.Or(p.Limit, defaultLimit), MaxLimit)
	if p.Cursor == "" {
		return cursor{List: list}, limit, nil
	}
	data, err := base64.RawURLEncoding.DecodeString(p.Cursor)
	if err != nil || len(data) > maxPageBytes || json.Unmarshal(data, &c) != nil || c.List != list {
		return c, 0, invalid("the cursor does not come from a page of %s; start without one", list)
	}
	return c, limit, nil
}

// partRequest asks a node for its first items whose keys are greater than After.
type partRequest[Query any] struct {
	Query Query
	After string
	Limit int
	// Index is the membership index of the node that asks. That node does not ask those that were
	// evicted up to there, so their successors must answer for their sessions.
	Index uint64
}

// part is the answer of a node.
type part[T any] struct {
	Keys  []string
	Items []T
	// More is set if there may be further items. Those up to the key Last are all in Items.
	More  bool
	Last  string
	Bytes int // approximate size of Items
	// Work is that of making the part, and Packets counts all that the node has received and sent;
	// see pacer.
	Work    int
	Packets uint64

	limit, examined int
}

// newPart returns an empty part with space for up to limit items.
func newPart[T any](limit int) part[T] {
	return part[T]{limit: min(max(limit, 1), MaxLimit)}
}

// add adds an item whose texts have size bytes. It returns false if there was no space.
func (p *part[T]) add(key string, item *T, size int) bool {
	p.More = len(p.Items) >= p.limit || p.Bytes >= maxPageBytes
	if p.More {
		return false
	}
	if n := len(p.Items); n == 4 { // the list is not one of the many very short ones
		p.Keys, p.Items = slices.Grow(p.Keys, p.limit-n), slices.Grow(p.Items, p.limit-n)
	}
	p.Keys = append(p.Keys, key)
	p.Items = append(p.Items, *item)
	p.Last = key
	p.Bytes = p.Bytes + size + len(key)
	p.Work += itemWork
	return true
}

// skip records that there are no further items up to a key. It returns false if enough entries were
// examined.
func (p *part[T]) skip(key string) bool {
	p.examined, p.Work = p.examined+1, p.Work+1
	p.Last = key
	p.More = p.examined >= maxExamined
	return !p.More
}

// page returns a part as the page of a list that only one node has.
func (p *part[T]) page(c cursor) Page[T] {
	page := Page[T]{Items: p.Items}
	c.After = p.Last
	if p.More {
		page.Next = c.String()
	}
	return page
}

// list is a list of which each node has a part.
type list[Query, T any] struct {
	in   *Inspector
	name string
	ask  call[partRequest[Query], part[T]]
	// merge combines the items of two nodes that have the same key.
	merge func(into, other *T)
}

// newList returns a list whose serve adds the items of this node after a key, in order.
func newList[Query, T any](in *Inspector, name string,
	serve func(q *Query, after string, p *part[T]), merge func(into, other *T),
) list[Query, T] {
	ask := handle(in, name, func(ctx context.Context, r partRequest[Query]) (part[T], error) {
		p := newPart[T](r.Limit)
		if in.cluster != nil && !in.cluster.IsUp() {
			return p, errs.ErrNotServing // it has no sessions, and does not know who has
		}
		if err := in.b.AwaitSessions(ctx, r.Index); err != nil {
			return p, err
		}
		serve(&r.Query, r.After, &p)
		p.Packets = in.b.Counters().Packets()
		return p, nil
	})
	return list[Query, T]{in, name, ask, merge}
}

// page returns a page with the items of one node, or of all if node is "".
func (l *list[Query, T]) page(ctx context.Context, q Query, node string, p Paging,
) (page Page[T], _ error) {
	c, limit, err := parsePaging(l.name, p)
	err = cmp.Or(l.in.beginLocal(ctx), err)
	if err == nil && node != "" {
		err = l.in.checkNode(node)
	}
	if err != nil {
		return page, err
	}
	more := true
	size := 0
	for began := time.Now(); more && len(page.Items) < limit && size < maxPageBytes &&
		time.Since(began) < searchTime; {
		l.in.pacer.wait(ctx)
		parts := l.askNodes(ctx, q, node, &c, limit-len(page.Items))
		if ctx.Err() != nil {
			return Page[T]{}, ctx.Err()
		}
		more = l.take(&page, parts, &c, limit)
		for i := range parts {
			size += parts[i].Bytes
		}
	}
	page.Unanswered = c.Silent
	if more {
		page.Next = c.String()
	}
	return page, nil
}

// askNodes returns the parts for the next need items, and adds the nodes that do not answer to c.
func (l *list[Query, T]) askNodes(ctx context.Context, q Query, only string, c *cursor, need int,
) (parts []part[T]) {
	nodes := slices.DeleteFunc(l.in.members(), func(name string) bool {
		return only != "" && name != only ||
			slices.ContainsFunc(c.Silent, func(u Unanswered) bool { return u.Node == name })
	})
	// Each node probably has its share of the items. If not, there is another round.
	share := min(need, need/max(len(nodes), 1)+need/32+16)
	request := partRequest[Query]{Query: q, After: c.After, Limit: share}
	if l.in.cluster != nil {
		request.Index = l.in.cluster.State().MembershipIndex()
	}
	var packets uint64
	var work, decoded int // the nodes work at the same time, but this one decodes all answers
	for _, r := range askAll(ctx, nodes, l.ask, request) {
		p := &r.answer
		if r.err != nil || len(p.Keys) != len(p.Items) {
			c.Silent = append(c.Silent, unanswered(r.node, cmp.Or(r.err, errMalformed)))
			continue
		}
		parts = append(parts, *p)
		packets += p.Packets
		work = max(work, p.Work)
		if r.node != l.in.b.NodeName() {
			decoded += len(p.Items)
		}
	}
	l.in.pacer.observe(packets)
	l.in.pacer.charge(work + decoded*remoteItemWork)
	return parts
}

var errMalformed = invalid("the answer is malformed")

// take moves items from the parts to the page in the order of their keys, as far as no node can
// have further ones before them. It advances c, and reports whether the list continues.
func (l *list[Query, T]) take(page *Page[T], parts []part[T], c *cursor, limit int) (more bool) {
	if len(parts) == 1 && page.Items == nil && len(parts[0].Items) <= limit { // saves a copy
		page.Items = parts[0].Items
		c.After = parts[0].Last
		return parts[0].More
	}
	var complete string // the key up to which all nodes have sent their items, if more is set
	count := 0
	for i := range parts {
		if p := &parts[i]; p.More && (!more || p.Last < complete) {
			more = true
			complete = p.Last
		}
		count += len(parts[i].Items)
	}
	page.Items = slices.Grow(page.Items, min(count, limit-len(page.Items)))
	for taken := false; ; taken = true {
		var first *part[T]
		for i := range parts {
			if p := &parts[i]; len(p.Keys) > 0 && (first == nil || p.Keys[0] < first.Keys[0]) {
				first = p
			}
		}
		switch {
		case first == nil, more && first.Keys[0] > complete:
			c.After = complete
			return more
		case taken && first.Keys[0] == c.After:
			l.merge(&page.Items[len(page.Items)-1], &first.Items[0])
		case len(page.Items) == limit:
			return true
		default:
			page.Items = append(page.Items, first.Items[0])
			c.After = first.Keys[0]
		}
		first.Keys = first.Keys[1:]
		first.Items = first.Items[1:]
	}
}

// localPage returns a page of a list that this node has completely.
func localPage[T any](ctx context.Context, in *Inspector, name string, p Paging,
	fill func(after string, p *part[T]),
) (Page[T], error) {
	c, limit, err := parsePaging(name, p)
	if err := cmp.Or(in.begin(ctx), err); err != nil {
		return Page[T]{}, err
	}
	in.pacer.observe(in.b.Counters().Packets())
	in.pacer.wait(ctx)
	if ctx.Err() != nil {
		return Page[T]{}, ctx.Err()
	}
	own := newPart[T](limit)
	fill(c.After, &own)
	in.pacer.charge(own.Work)
	return own.page(c), nil
}

// search is a text in lower case, which is looked for in any case.
type search string

func newSearch(text string) search { return search(strings.ToLower(text)) }

// in reports whether one of the texts contains s. An empty search is in any text.
func (s search) in(texts ...string) bool {
	return s == "" || slices.ContainsFunc(texts, func(text string) bool {
		return strings.Contains(strings.ToLower(text), string(s))
	})
}
