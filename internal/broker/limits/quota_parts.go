package limits

// Size is a number of messages, and their bytes.
type Size struct{ Len, Bytes int }

// Plus returns the sum of two sizes.
func (s Size) Plus(other Size) Size { return Size{s.Len + other.Len, s.Bytes + other.Bytes} }

// Minus returns the difference of two sizes.
func (s Size) Minus(other Size) Size { return Size{s.Len - other.Len, s.Bytes - other.Bytes} }

// Reaches reports whether s is at a limit, by number or by bytes.
func (s Size) Reaches(limit Size) bool { return s.Len >= limit.Len || s.Bytes >= limit.Bytes }

// Parts counts how much of one queue belongs to each tenant, and charges that to their accounts as
// Queues.Waiting. It is for a queue that tenants share, and its owner guards it.
type Parts struct {
	Accounts *Accounts
	// HasLimit reports whether a tenant has a limit of queued bytes.
	HasLimit func(tenant string) bool
	// Most is the size at which the part of a tenant with a limit is full; see QuotaQueues.Full.
	Most Size

	byTenant map[string]*part
	all      Size
	limited  Size
}

type part struct {
	Size
	account  *Account
	hasLimit bool
	full     bool
}

// All returns the sum of all changes, also of those without a tenant. If it differs from the size
// of the queue, the queue has changed in another way, and needs Replace.
func (p *Parts) All() Size { return p.all }

// Limited returns the sum of the parts of the tenants that have a limit.
func (p *Parts) Limited() Size { return p.limited }

// LargestLimited returns the largest of the parts in Limited, by bytes.
func (p *Parts) LargestLimited() (tenant string, size Size) {
	for name, t := range p.byTenant {
		if t.hasLimit && t.Bytes > size.Bytes {
			tenant, size = name, t.Size
		}
	}
	return tenant, size
}

// Add counts a change of the queue. tenant may be "", and the change negative.
func (p *Parts) Add(tenant string, change Size) {
	p.all = p.all.Plus(change)
	if tenant == "" {
		return
	}
	t := p.open(tenant)
	size := t.Plus(change)
	if size.Len <= 0 || size.Bytes <= 0 { // a message has left that was never counted
		size = Size{}
	}
	p.resize(t, size)
}

func (p *Parts) open(tenant string) *part {
	t := p.byTenant[tenant]
	if t != nil {
		return t
	}
	if p.byTenant == nil {
		p.byTenant = make(map[string]*part)
	}
	t = &part{account: p.Accounts.Open(tenant), hasLimit: p.HasLimit(tenant)}
	p.byTenant[t.account.name] = t
	t.account.touch()
	return t
}

func (p *Parts) resize(t *part, size Size) {
	if t.hasLimit {
		p.limited = p.limited.Plus(size.Minus(t.Size))
	}
	t.account.addWaiting(int64(size.Bytes - t.Bytes))
	t.Size = size
	full := t.hasLimit && size.Len > 0 && size.Reaches(p.Most)
	switch {
	case full && !t.full:
		t.account.addFull(1)
	case !full && t.full:
		t.account.addFull(-1)
	}
	t.full = full
}

// Replace sets all parts. sizes has the messages without a tenant under "". With nil, Replace gives
// all accounts back.
func (p *Parts) Replace(sizes map[string]Size) {
	p.all = Size{}
	for tenant, size := range sizes {
		p.all = p.all.Plus(size)
		if tenant != "" {
			p.open(tenant)
		}
	}
	for tenant, t := range p.byTenant {
		p.resize(t, sizes[tenant])
	}
	p.Review()
}

// Review applies changes of Most and of the tenants' limits, and forgets the empty parts.
func (p *Parts) Review() {
	p.limited = Size{}
	for tenant, t := range p.byTenant {
		t.hasLimit = p.HasLimit(tenant)
		if t.hasLimit {
			p.limited = p.limited.Plus(t.Size)
		}
		p.resize(t, t.Size)
		if t.Len == 0 {
			p.Accounts.Close(t.account)
			delete(p.byTenant, tenant)
		}
	}
}
