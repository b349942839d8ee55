package access

// Login is implemented by the Data of the Principals that this module's sources of users return. P
// is shoal.Principal.
type Login[P any] interface {
	// IsFindable reports whether FindPrincipal returns the same as p, without a query. A session
	// that falls asleep then keeps only the name, so a fleet needs no Principal for each device.
	IsFindable(p *P) bool
}

// IsFindable is Login.IsFindable for any Data of a Principal.
func IsFindable[P any](p *P, data any) bool {
	login, ok := data.(Login[P])
	return ok && login.IsFindable(p)
}
