package session

import "sort"

// A long queue need not be in memory. When the log has stored its unsent entries, PageOut removes a
// run of them, and only their sums remain. They still count against the limits, and SendQueued
// stops where they are missing. The caller reads them again and gives them to PageIn. All other
// methods see only the entries in memory, except ReservePaged, which takes single entries out of
// that run.

// Paged describes the entries that are not in memory.
type Paged struct {
	// From and Through are the range of their numbers. The log has no other entries in it, once it
	// has deleted those of ReservePaged.
	From, Through uint64
	Size
	Groups      map[string]Size // the part that came through each shared group
	Listed      int             // the part of Bytes that is Listed
	FirstExpiry int64           // none of them can be removed as expired before; 0 means never
	ArrivedAt   int64           // of the first one; see Message.ArrivedAt
}

// Size is a number of entries and their cost.
type Size struct{ Len, Bytes int }

func (p *Paged) count(e *Entry, n, bytes int) {
	p.Len, p.Bytes = p.Len+n, p.Bytes+bytes
	p.Listed += e.listedOf(bytes)
	if e.Share == "" {
		return
	}
	if p.Groups == nil {
		p.Groups = make(map[string]Size)
	}
	g := p.Groups[e.Share]
	p.Groups[e.Share] = Size{g.Len + n, g.Bytes + bytes}
	if g.Len+n <= 0 {
		delete(p.Groups, e.Share)
	}
}

// Paged returns the entries that are not in memory, or nil. The caller must not change the result.
func (s *Session) Paged() *Paged { return s.paged }

// The unsent entries that a connected client keeps in memory are as many as its window has, within
// these bounds.
const (
	minKept   = 32
	keptBytes = 512 << 10
)

func (s *Session) pageBytes() int {
	if s.isShortOfMemory() {
		return fewBytes
	}
	return keptBytes
}

// PageSize returns how many unsent entries the client should have in memory.
func (s *Session) PageSize(now int64) Size {
	if s.limits.PageLen > 0 {
		return Size{s.limits.PageLen, s.pageBytes()}
	}
	return Size{max(minKept, s.windowSize(now)), s.pageBytes()}
}

// HasExcess reports whether PageOut is worth calling.
func (s *Session) HasExcess(now int64) bool {
	if !s.attached {
		return s.out.n > s.sent
	}
	if s.paged != nil {
		return s.out.n > 0 && s.out.at(s.out.n-1).Seq > s.paged.Through
	}
	return s.next < s.out.n && (s.bytes-s.windowBytes > 4*s.pageBytes() ||
		s.out.n-s.next > 8*s.PageSize(now).Len)
}

// WantsPage reports whether the client will soon need entries that are not in memory.
func (s *Session) WantsPage(now int64) bool {
	if s.paged == nil || !s.attached {
		return false
	}
	half := s.PageSize(now).Len / 2
	if i := s.next + half; i < s.out.n {
		if e := s.out.at(i); e.Seq < s.paged.From && e.State != Done {
			return false // the usual case, since each acknowledgement asks
		}
	}
	bytes := 0
	for i := s.next; i < s.out.n && s.out.at(i).Seq < s.paged.From; i++ {
		if e := s.out.at(i); e.State != Done {
			bytes += e.Msg.Cost()
			if i-s.next >= half || bytes > s.pageBytes()/2 {
				return false
			}
		}
	}
	return true
}

// Mark is a moment in the history of a queue.
type Mark struct {
	last  uint64
	holes uint32
	// KeepsNewest makes PageOut remove only the oldest eighth of the entries after the paged ones.
	KeepsNewest bool
}

// Mark returns the present moment.
func (s *Session) Mark() Mark { return Mark{last: s.seq, holes: s.holes} }

// after returns the position of the first entry in memory whose number is greater than seq.
func (s *Session) after(seq uint64) int {
	// The numbers usually have no gaps, and a search of a long queue misses the processor's cache.
	if s.out.n > 0 {
		i := seq - s.out.at(0).Seq
		if i < uint64(s.out.n-1) && s.out.at(int(i)).Seq <= seq && s.out.at(int(i)+1).Seq > seq {
			return int(i) + 1
		}
	}
	return sort.Search(s.out.n, func(i int) bool { return s.out.at(i).Seq > seq })
}

// PageOut removes the unsent entries from memory that the client does not need soon. The log has
// stored everything that happened before m. PageOut does nothing and returns false if an unsent
// entry has ended since or is reserved, because the log may still have it.
func (s *Session) PageOut(m Mark, now int64) bool {
	if s.holes != m.holes || s.Reserved() > 0 {
		return false
	}
	first := max(s.sent, s.next)
	end := s.after(m.last)
	if s.attached {
		limit := end
		if s.paged != nil {
			limit = s.after(s.paged.Through)
		}
		keep := s.PageSize(now)
		for keep = (Size{2 * keep.Len, 2 * keep.Bytes}); first < limit && keep.Len > 0 &&
			keep.Bytes > 0; first++ {
			if e := s.out.at(first); e.State != Done {
				keep = Size{keep.Len - 1, keep.Bytes - e.Msg.Cost()}
			}
		}
	}
	if m.KeepsNewest {
		from := first
		if s.paged != nil { // the paged range must not include entries that stay in memory
			from = max(from, s.after(s.paged.Through))
		}
		end -= max(0, end-from) * 7 / 8
	}
	for i := first; i < end; i++ {
		if e := s.out.at(i); e.State != Done {
			s.leaves(e)
			s.addPaged(e, e.Msg.Cost())
		}
	}
	if first < end {
		s.out.replace(first, end, nil)
		s.gap = 0
	}
	return true
}

// IsLockable reports whether the entry is a QoS 2 message of a shared group, which may come to need
// a delivery lock.
func (e *Entry) IsLockable() bool { return e.QoS == 2 && e.Share != "" && e.State != Done }

func (s *Session) addPaged(e *Entry, cost int) {
	if s.paged == nil {
		s.paged = new(Paged)
	}
	s.paged.Add(e, cost)
}

// Add counts an entry that leaves memory.
func (p *Paged) Add(e *Entry, cost int) {
	if p.From == 0 || e.Seq <= p.From {
		p.From = e.Seq
		p.ArrivedAt = e.Msg.ArrivedAt()
	}
	p.Through = max(p.Through, e.Seq)
	p.count(e, 1, cost)
	p.FirstExpiry = Earlier(p.FirstExpiry, e.ExpiresUnsent())
}

// Earlier returns the earlier of two times of expiry, of which 0 means never.
func Earlier(a, b int64) int64 {
	if a == 0 || b != 0 && b < a {
		return b
	}
	return a
}

// ExpiresUnsent returns when an unsent entry can be removed as expired without its client, or 0.
func (e *Entry) ExpiresUnsent() int64 {
	if e.awaitsRelease() {
		return 0
	}
	return e.Msg.Expires
}

// Remove counts an entry that returns to memory. It does not narrow the range.
func (p *Paged) Remove(e *Entry) {
	p.count(e, -1, -e.Msg.Cost())
	p.ArrivedAt = e.Msg.ArrivedAt()
}

// awaitsRelease reports whether the client may need a PUBREL for an entry that is not sent again;
// see discard.
func (e *Entry) awaitsRelease() bool { return e.QoS == 2 && e.PossiblyDelivered }

// ResumeRange is Resume for all unsent entries that stay in the log. It may be called before or
// after the calls of Resume. The session keeps p.
func (s *Session) ResumeRange(p *Paged) {
	s.seq = max(s.seq, p.Through)
	s.paged = p
	s.count(p.Len, p.Bytes, p.Listed)
}

// PageIn returns entries to memory: all that the log has from Paged.From through a number, in
// order. After the last page, it returns how many entries were missing in the log.
func (s *Session) PageIn(entries []Entry, through uint64) (missing int) {
	p := s.paged
	at := s.after(s.paged.Through)
	s.out.replace(at, at, entries)
	for i := range entries {
		e := &entries[i]
		p.Remove(e)
		s.expiresAt(e.Msg.Expires)
		s.arrives(e)
	}
	s.gap = 0
	return s.SkipPaged(through, nil)
}

// SkipPaged narrows the paged range, which has no entry up to a number, except from first on. first
// may be nil. If no range remains, it returns how many entries were missing in the log.
func (s *Session) SkipPaged(through uint64, first *Entry) (missing int) {
	p := s.paged
	p.From = through + 1
	if first != nil {
		p.From = first.Seq
		p.ArrivedAt = first.Msg.ArrivedAt()
	}
	if p.From <= p.Through {
		return 0
	}
	s.count(-p.Len, -p.Bytes, -p.Listed)
	s.paged = nil
	return p.Len
}

// ReservePaged is Reserve for paged entries that the caller has read. Until the log has deleted
// them, the caller leaves them out of what it reads.
func (s *Session) ReservePaged(entries []Entry) {
	for i := range entries {
		e := &entries[i]
		s.paged.count(e, -1, -e.Msg.Cost())
	}
	s.addReserved(entries)
}

// ForgetPaged stops counting paged entries that the log has lost.
func (s *Session) ForgetPaged(lost Size) {
	s.paged.Len -= lost.Len
	s.paged.Bytes -= lost.Bytes
	s.count(-lost.Len, -lost.Bytes, 0)
}

// MayHaveExpired reports whether paged entries may have expired.
func (s *Session) MayHaveExpired(now int64) bool {
	return s.paged != nil && s.paged.FirstExpiry != 0 && s.paged.FirstExpiry <= now &&
		!s.limits.KeepsExpired
}

// SetFirstExpiry sets Paged.FirstExpiry, when the caller has looked at all paged entries.
func (s *Session) SetFirstExpiry(at int64) {
	if s.paged != nil {
		s.paged.FirstExpiry = at
	}
}

// RemoveExpired removes the unsent messages in memory that have expired [MQTT-3.3.2-5].
func (s *Session) RemoveExpired(now int64) {
	for i := s.sent; i < s.out.n; i++ {
		if e := s.out.at(i); e.State == Queued && e.Msg.Expired(now) && !e.awaitsRelease() {
			s.finish(e, Expired)
		}
	}
	s.compact()
}
