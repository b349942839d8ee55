package inproc

// chain is a queue whose elements embed a link, so that it allocates nothing. An element is in at
// most one chain at a time. The zero value is empty.
type chain[T any, P interface {
	*T
	successor() **T
}] struct {
	first, last P
	len         int
}

type link[T any] struct{ next *T }

func (l *link[T]) successor() **T { return &l.next }

func (c *chain[T, P]) push(e P) {
	if c.len == 0 {
		c.first = e
	} else {
		*c.last.successor() = e
	}
	c.last = e
	c.len++
}

// pop removes the first element. The chain must have one.
func (c *chain[T, P]) pop() P {
	e := c.first
	c.first = *e.successor()
	*e.successor() = nil
	c.len--
	if c.len == 0 {
		c.last = nil
	}
	return e
}
