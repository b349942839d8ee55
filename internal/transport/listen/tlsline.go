package listen

import (
	"crypto/tls"
	"io"
	"runtime"
	"time"

	"github.com/shoalmq/shoal/internal/base/syncx"
	"github.com/shoalmq/shoal/internal/transport/wire"
)

// The answer to a ClientHello needs a signature, which takes milliseconds with RSA. If thousands
// were computed at the same time, each would take as long as all together and time out, and the
// connected clients and the heartbeats between the nodes would wait behind them.
//
// So handshakes wait in line. One has a place from its complete ClientHello until its answer is
// written. It does not wait for its peer meanwhile, so a silent one holds no place.

// maxPlaceTime is the time after which a handshake loses its place, and goes on without. It may be
// waiting for a function of the application, such as GetCertificate.
const maxPlaceTime = 250 * time.Millisecond

// handshakeLine has an element for each handshake of a listener that has a place.
type handshakeLine chan struct{}

func newHandshakeLine() handshakeLine { return make(handshakeLine, runtime.GOMAXPROCS(0)) }

// enter waits for a place. It returns io.EOF if the client has left by then.
func (l handshakeLine) enter(h *tls.ClientHelloInfo, s *recordState) error {
	if err := syncx.WaitInLine(h.Context(), l); err != nil {
		return err
	}
	if wire.HasHungUp(h.Conn) {
		<-l
		return io.EOF
	}
	s.place = &place{l, time.AfterFunc(maxPlaceTime, func() { <-l })}
	return nil
}

// place is that of one handshake.
type place struct {
	line   handshakeLine
	expiry *time.Timer
}

// leaveLine frees the place of the handshake, if it has one.
func (s *recordState) leaveLine() {
	if s.place == nil {
		return
	}
	if s.place.expiry.Stop() {
		<-s.place.line
	}
	s.place = nil
}
