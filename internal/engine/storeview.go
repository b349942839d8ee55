package engine

// storeView is what a node can do with the shared store at the moment at which a batch arrives from
// another node. Messages of the batch that could not be stored then are refused, even if the store
// recovers meanwhile: a message must not be accepted behind one that was refused, because the
// publisher sends the refused one again.
type storeView struct {
	refuses bool    // see storeHealth.refuses
	unread  *unread // sessions that cannot be read; nil if there are none
}

// lookAtStore returns the view for a batch that a node sent in a step of the replicated log. If the
// store works again, lookAtStore waits until the node has heard of all refusals. It returns
// ErrClosed if this node leaves the cluster before that.
func (h commonHomes) lookAtStore(node string, step uint64) (v storeView, err error) {
	n := h.n
	if v.refuses = h.log.refuses(); !v.refuses {
		err = n.awaitHeard(node)
	}
	// Sessions that have been read meanwhile may not exist yet.
	for err == nil && step > n.adoptions.done.Load() {
		if v.unread = n.adoptions.unread.Load(); v.unread != nil {
			break
		}
		err = n.adoptions.awaitReadableStep(n.life, step)
	}
	return v, err
}
