package session

import (
	"math/bits"
	"slices"
)

// idSet is a set of packet identifiers. Clients count their identifiers up, so those in use mostly
// lie in one or two blocks of 64, and the set is several times faster than a map.
type idSet struct {
	blocks []idBlock // sorted by number; none is empty
	n      int
}

type idBlock struct {
	bits   uint64
	number uint16 // an identifier divided by 64
}

// find returns the position of the block for an identifier, and whether the set has that block.
func (s *idSet) find(id uint16) (i int, found bool) {
	number := id / 64
	for end := len(s.blocks); i < end; {
		if middle := (i + end) / 2; s.blocks[middle].number < number {
			i = middle + 1
		} else {
			end = middle
		}
	}
	return i, i < len(s.blocks) && s.blocks[i].number == number
}

func (s *idSet) has(id uint16) bool {
	i, found := s.find(id)
	return found && s.blocks[i].bits&(1<<(id%64)) != 0
}

// add reports whether the identifier is new.
func (s *idSet) add(id uint16) bool {
	i, found := s.find(id)
	if !found {
		s.blocks = slices.Insert(s.blocks, i, idBlock{number: id / 64})
	} else if s.blocks[i].bits&(1<<(id%64)) != 0 {
		return false
	}
	s.blocks[i].bits |= 1 << (id % 64)
	s.n++
	return true
}

// remove reports whether the set had the identifier.
func (s *idSet) remove(id uint16) bool {
	i, found := s.find(id)
	if !found || s.blocks[i].bits&(1<<(id%64)) == 0 {
		return false
	}
	if s.blocks[i].bits &^= 1 << (id % 64); s.blocks[i].bits == 0 {
		s.blocks = slices.Delete(s.blocks, i, i+1)
	}
	s.n--
	return true
}

// all returns the identifiers in ascending order.
func (s *idSet) all() []uint16 {
	ids := make([]uint16, 0, s.n)
	for _, b := range s.blocks {
		for left := b.bits; left != 0; left &= left - 1 {
			ids = append(ids, b.number*64+uint16(bits.TrailingZeros64(left))) //nolint:gosec // < 64
		}
	}
	return ids
}
