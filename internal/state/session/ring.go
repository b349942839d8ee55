package session

import (
	"math/bits"
	"sync"
)

// Rings has the memory of long queues that have become empty, for the next queues that grow. A
// broker has one for all its sessions. The zero value is ready for use.
type Rings struct{ ofSize [32]sync.Pool }

// keptRing is the number of entries up to which an empty queue keeps its memory.
const keptRing = 64

// get returns a slice of empty entries. size is a power of two.
func (r *Rings) get(size int) []Entry {
	if r != nil && size > keptRing {
		if buf, ok := r.ofSize[bits.Len(uint(size))].Get().(*[]Entry); ok {
			return *buf
		}
	}
	return make([]Entry, size)
}

// put returns a slice to the pool. Its entries must be empty.
func (r *Rings) put(buf []Entry) {
	if r != nil && len(buf) > keptRing {
		r.ofSize[bits.Len(uint(len(buf)))].Put(&buf)
	}
}

// ring is a queue of entries that grows by doubling, and gives its memory back when it is empty.
type ring struct {
	buf   []Entry // a power of two long, or nil
	head  int
	n     int
	rings *Rings // may be nil
}

func (r *ring) at(i int) *Entry { return &r.buf[(r.head+i)&(len(r.buf)-1)] }

func (r *ring) push(e *Entry) *Entry {
	if r.n == len(r.buf) {
		least := 4
		if e.Broadcast { // it may be the only entry in each of a million queues
			least = 1
		}
		r.resize(max(least, 2*len(r.buf)))
	}
	r.n++
	p := r.at(r.n - 1)
	*p = *e
	return p
}

func (r *ring) pop() {
	*r.at(0) = Entry{}
	r.head = (r.head + 1) & (len(r.buf) - 1)
	r.n--
	if r.n == 0 && len(r.buf) > keptRing {
		r.rings.put(r.buf)
		r.buf = nil
		r.head = 0
	}
}

func (r *ring) resize(size int) {
	buf := r.rings.get(size)
	n := copy(buf, r.buf[r.head:])
	copy(buf[n:], r.buf[:r.head])
	clear(r.buf)
	r.rings.put(r.buf)
	r.buf = buf
	r.head = 0
}

// replace puts entries in the place of those from position i up to j. It frees memory that the
// queue no longer needs.
func (r *ring) replace(i, j int, entries []Entry) {
	var after []Entry
	for k := i; k < r.n; k++ {
		if k >= j {
			after = append(after, *r.at(k))
		}
		*r.at(k) = Entry{}
	}
	r.n = i
	if n := i + len(entries) + len(after); n == 0 || 4*n < len(r.buf) {
		old := *r
		*r = ring{rings: r.rings}
		for k := range old.n {
			r.push(old.at(k))
		}
	}
	for _, list := range [][]Entry{entries, after} {
		for k := range list {
			r.push(&list[k])
		}
	}
}

// compact removes entries that are Done from the middle. It returns the new values of the
// positions a and b.
func (r *ring) compact(a, b int) (int, int) {
	kept, na, nb := 0, 0, 0
	for i := range r.n {
		e := r.at(i)
		if e.State == Done {
			continue
		}
		if i < a {
			na++
		}
		if i < b {
			nb++
		}
		if kept != i {
			*r.at(kept) = *e
		}
		kept++
	}
	for i := kept; i < r.n; i++ {
		*r.at(i) = Entry{}
	}
	r.n = kept
	return na, nb
}
