package limits

// Charge is what one session adds to an account: itself, its subscriptions and its queue. While it
// is closed, it counts nowhere, and only remembers the number of subscriptions. The zero value is
// closed. It is guarded by the lock of its session.
type Charge struct {
	account *Account
	bytes   int64 // without those of part
	subs    int32
	part    Part
}

// AsleepCharge returns the Charge of a session that hibernates, and that its account still counts.
// bytes is the size of the queue, of which some are listed.
func AsleepCharge(subscriptions, bytes, listed int) Charge {
	return Charge{
		subs:  int32(subscriptions), //nolint:gosec // each takes memory
		bytes: int64(bytes - listed), part: partOf(listed),
	}
}

// Wake gives an AsleepCharge its account back, which has stayed open for it.
func (c *Charge) Wake(accounts *Accounts, tenant string) {
	c.account = accounts.Open(tenant)
	accounts.Close(c.account)
}

// Account returns nil while c is closed.
func (c *Charge) Account() *Account { return c.account }

// IsOpen reports whether an account counts the session.
func (c *Charge) IsOpen() bool { return c.account != nil }

// HasShare reports whether the queue counts against a limit of its tenant.
func (c *Charge) HasShare() bool { return c.account != nil && c.account.HasShare() }

// Open counts a session and its subscriptions, whatever the limits are. a is from Accounts.Open.
func (c *Charge) Open(a *Account) {
	*c = Charge{account: a, subs: c.subs}
	a.Add(Sessions, 1)
	a.Add(Subscriptions, int64(c.subs))
}

// TryOpen is Open for a new session. If there are too many, it closes a and returns false.
func (c *Charge) TryOpen(accounts *Accounts, a *Account) bool {
	if !a.Take(Sessions, 1) {
		accounts.Close(a)
		return false
	}
	c.account = a
	return true
}

// Close takes back all that was counted, and reports whether c was open.
func (c *Charge) Close(accounts *Accounts) bool {
	a := c.account
	if a == nil {
		return false
	}
	a.Add(Sessions, -1)
	a.Add(Subscriptions, -int64(c.subs))
	a.Add(QueuedBytes, -c.bytes)
	a.resizePart(c.part, 0)
	accounts.Close(a)
	*c = Charge{}
	return true
}

// AddSubscriptions counts n more subscriptions, whatever the limits are. A negative n subtracts.
func (c *Charge) AddSubscriptions(n int32) {
	c.subs += n
	if c.account != nil {
		c.account.Add(Subscriptions, int64(n))
	}
}

// TookSubscription records a subscription that the caller has taken from the Account itself.
func (c *Charge) TookSubscription() { c.subs++ }

// SetQueue counts a queue with some bytes, of which some are listed. It reports whether the others
// have changed.
func (c *Charge) SetQueue(bytes, listed int) (changed bool) {
	if c.account == nil {
		return false
	}
	if listed != 0 || c.part != 0 {
		part := partOf(listed)
		c.account.resizePart(c.part, part)
		c.part = part
	}
	now := int64(bytes - listed)
	if now == c.bytes {
		return false
	}
	c.account.Resize(c.bytes, now)
	c.bytes = now
	return true
}

// Queued returns the counted bytes that are not listed, and whether any bytes at all are counted.
func (c *Charge) Queued() (bytes int64, hasAny bool) { return c.bytes, c.bytes > 0 || c.part > 0 }

// Denier is Account.Denier for a queue of which some bytes are listed. These are a queue of their
// own, which always has space while the account counts a longer part or list anyway.
func (c *Charge) Denier(queue Size, listed, cost int, isListed bool) (_ *Account, borrows bool) {
	switch {
	case !isListed:
		queue.Bytes -= listed
	case partOf(listed+cost).Bytes() <= c.account.Listed():
		return nil, false
	default:
		queue.Bytes = listed
	}
	return c.account.Denier(queue, int64(cost))
}
