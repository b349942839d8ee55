package engine

// isBroken reports whether the sender knows that the series of the message is broken.
func (f *forwarded) isBroken() bool { return f.flags&forwardBroken != 0 }

// isGroupsOnly reports whether only the groups that are named get the message.
func (f *forwarded) isGroupsOnly() bool { return f.flags&forwardGroupsOnly != 0 }
