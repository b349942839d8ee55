package poll

import (
	"errors"
	"net"
	"testing"

	"golang.org/x/net/nettest"
)

func TestDirectIsAConn(t *testing.T) {
	nettest.TestConn(t, func() (a, b net.Conn, stop func(), err error) {
		l, err := net.Listen("tcp", "127.0.0.1:0")
		if err != nil {
			return nil, nil, nil, err
		}
		defer l.Close()
		a, err = net.Dial("tcp", l.Addr().String())
		if err != nil {
			return nil, nil, nil, err
		}
		b, err = l.Accept()
		if err != nil {
			return nil, nil, nil, errors.Join(err, a.Close())
		}
		return Direct(a).(*directConn), Direct(b), func() { _, _ = a.Close(), b.Close() }, nil
	})
}
