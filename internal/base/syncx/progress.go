package syncx

import "slices"

// This file follows numbered pieces of work, such as batches of messages, that start in
// order and finish in any order.

// Progress knows which pieces have finished. It needs memory only for those that have not. The
// first piece has the number 1. The zero value is ready to use. The methods must not be called
// concurrently.
type Progress struct {
	last uint64
	open []uint64 // pieces that have begun and not finished, in order
}

// ProgressAfter returns a Progress whose next piece follows last. All pieces up to last have
// finished.
func ProgressAfter(last uint64) Progress { return Progress{last: last} }

// Begin starts the next piece, and returns its number.
func (p *Progress) Begin() uint64 {
	p.last++
	p.open = append(p.open, p.last)
	return p.last
}

// Skip makes the next piece follow last, if that is later. The pieces between have finished.
func (p *Progress) Skip(last uint64) { p.last = max(p.last, last) }

// Finish records that a piece has finished. It returns false if the piece had finished before.
func (p *Progress) Finish(number uint64) bool {
	at, found := slices.BinarySearch(p.open, number)
	if !found {
		return false
	}
	// Most pieces finish nearly in order, so there are few before this one. The next growth of the
	// slice releases the front of the array.
	copy(p.open[1:at+1], p.open[:at])
	p.open = p.open[1:]
	if len(p.open) == 0 {
		p.open = nil
	}
	return true
}

// Last returns the number of the last piece that has started.
func (p *Progress) Last() uint64 { return p.last }

// Open returns the pieces that have started and not finished, in order. The slice is valid until
// the next call of Begin or Finish.
func (p *Progress) Open() []uint64 { return p.open }

// Through returns the last number up to which all pieces have finished.
func (p *Progress) Through() uint64 {
	if len(p.open) > 0 {
		return p.open[0] - 1
	}
	return p.last
}
