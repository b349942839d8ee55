package inspect

import (
	"net/netip"
	"time"

	"github.com/shoalmq/shoal/internal/broker/bans"
)

// BanOf returns a ban that keeps a client out, or nil. address has the form host:port.
func (in *Inspector) BanOf(clientID, user, address string) *bans.Ban {
	addr, _ := netip.ParseAddrPort(address) // without an IP address, no ban of a network applies
	return in.b.BanList().Find(clientID, user, addr.Addr().Unmap(), time.Now())
}

// SameBan returns the ban that a new one would replace, or nil.
func (in *Inspector) SameBan(next bans.Ban) *bans.Ban {
	same, err := next.Normalise(time.Now(), true)
	if err != nil {
		return nil
	}
	return in.b.BanList().Get(&same, time.Now())
}
