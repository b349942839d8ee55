package memory

// The messages of publishers that wait for space have a share of the limit to themselves. They do
// not count as live objects, and the share fits between the start of the reserve and the garbage
// collector's limit. So they are never the reason why a client is refused.

const (
	// heldShare is the limit divided by that share.
	heldShare = 16
	// heldWithoutLimit is the share of a Budget without a limit.
	heldWithoutLimit = 256 << 20
)

// MayHold reports whether the share for held messages has space for n more bytes. Half of it is
// only for the first message of each publisher, so that a few publishers cannot take it from a
// fleet.
func (b *Budget) MayHold(n int, isFirst bool) bool {
	share := b.Limit() / heldShare
	if share == 0 {
		share = heldWithoutLimit
	}
	if !isFirst {
		share /= 2
	}
	return b.held.Load()+int64(n) <= share && !b.Over()
}

// Hold counts n bytes of held messages, or with a negative n their release.
func (b *Budget) Hold(n int) { b.held.Add(int64(n)) }

// liveWithoutHeld returns the size of the live objects that count for the reserve.
func (b *Budget) liveWithoutHeld() int64 {
	return max(0, int64(b.live())-b.held.Load()) //nolint:gosec // far below 2^63
}
