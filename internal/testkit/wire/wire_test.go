//go:build integration

package wire

import (
	"bytes"
	"testing"

	"github.com/shoalmq/shoal/internal/testkit/alone"
)

func TestVarint(t *testing.T) {
	for _, tc := range []struct {
		v   int
		enc []byte
	}{
		{0, []byte{0}},
		{127, []byte{0x7F}},
		{128, []byte{0x80, 0x01}},
		{16383, []byte{0xFF, 0x7F}},
		{16384, []byte{0x80, 0x80, 0x01}},
		{2097151, []byte{0xFF, 0xFF, 0x7F}},
		{2097152, []byte{0x80, 0x80, 0x80, 0x01}},
		{MaxRemaining, []byte{0xFF, 0xFF, 0xFF, 0x7F}},
	} {
		got := AppendVarint(nil, tc.v)
		if !bytes.Equal(got, tc.enc) {
			t.Errorf("AppendVarint(%d) = %x, want %x", tc.v, got, tc.enc)
		}
		v, n := Varint(tc.enc)
		if v != tc.v || n != len(tc.enc) {
			t.Errorf("Varint(%x) = %d, %d", tc.enc, v, n)
		}
		if _, n := Varint(tc.enc[:len(tc.enc)-1]); n != 0 {
			t.Errorf("Varint of a cut encoding of %d: n = %d, want 0", tc.v, n)
		}
	}
	if _, n := Varint([]byte{0x80, 0x80, 0x80, 0x80, 0x01}); n != -1 {
		t.Errorf("five-byte varint accepted: n = %d", n)
	}
}

func TestNext(t *testing.T) {
	big := AppendPublish(nil, V4, "t", 0, false, 0, make([]byte, 300))
	stream := append(AppendPingreq(nil), big...)
	stream = AppendAck(stream, PUBREL, 0x1234)

	h, body, n, err := Next(stream)
	if err != nil || h != PINGREQ || len(body) != 0 || n != 2 {
		t.Fatalf("ping: %x %d %d %v", h, len(body), n, err)
	}
	stream = stream[n:]
	for cut := 0; cut < len(big); cut++ {
		if _, _, n, err := Next(stream[:cut]); n != 0 || err != nil {
			t.Fatalf("cut at %d: n = %d, err = %v", cut, n, err)
		}
	}
	h, _, n, err = Next(stream)
	if err != nil || h != PUBLISH || n != len(big) {
		t.Fatalf("publish: %x %d %v", h, n, err)
	}
	h, body, n, err = Next(stream[n:])
	if err != nil || h != PUBREL|2 || n != 4 {
		t.Fatalf("pubrel: %x %d %v", h, n, err)
	}
	if a, err := ParseAck(body); err != nil || a.PID != 0x1234 || a.Reason != 0 {
		t.Fatalf("pubrel: %+v %v", a, err)
	}
	if _, _, _, err := Next([]byte{PUBLISH, 0xFF, 0xFF, 0xFF, 0xFF, 0x01}); err != ErrMalformed {
		t.Errorf("bad remaining length: err = %v", err)
	}
}

func TestConnect(t *testing.T) {
	got := AppendConnect(nil, &Connect{Version: V4, ClientID: "abc", KeepAlive: 60})
	want := []byte{CONNECT, 15, 0, 4, 'M', 'Q', 'T', 'T', 4, 2, 0, 60, 0, 3, 'a', 'b', 'c'}
	if !bytes.Equal(got, want) {
		t.Errorf("v4 CONNECT\n got %x\nwant %x", got, want)
	}
	got = AppendConnect(nil, &Connect{
		Version: V5, ClientID: "abc", KeepAlive: 60, KeepSession: true,
		SessionExpiry: 0x01020304, ReceiveMax: 0x0506, Username: "u", Password: "p",
	})
	want = []byte{
		CONNECT, 30, 0, 4, 'M', 'Q', 'T', 'T', 5, 0xC0, 0, 60,
		8, 0x11, 1, 2, 3, 4, 0x21, 5, 6, 0, 3, 'a', 'b', 'c', 0, 1, 'u', 0, 1, 'p',
	}
	if !bytes.Equal(got, want) {
		t.Errorf("v5 CONNECT\n got %x\nwant %x", got, want)
	}
	_, body, _, _ := Next(got)
	if v, err := ParseConnect(body); v != V5 || err != nil {
		t.Errorf("ParseConnect = %d, %v", v, err)
	}
	if _, err := ParseConnect([]byte("\x00\x04HTTP\x04\x00\x00\x00")); err == nil {
		t.Error("ParseConnect accepted a foreign protocol name")
	}
}

func TestPublishRoundTrip(t *testing.T) {
	for _, version := range []byte{V4, V5} {
		for qos := byte(0); qos <= 2; qos++ {
			for _, size := range []int{0, 1, 100, 200, 20000, 3 << 20} {
				payload := bytes.Repeat([]byte{7}, size)
				b := AppendPublish(nil, version, "a/b", qos, true, 99, payload)
				h, body, n, err := Next(b)
				if err != nil || n != len(b) || h&TypeMask != PUBLISH || QoS(h) != qos || h&1 != 1 {
					t.Fatalf("v%d qos%d size %d: header %x n %d err %v", version, qos, size, h, n,
						err)
				}
				var p Publish
				if err := ParsePublish(h, body, version, &p); err != nil {
					t.Fatal(err)
				}
				wantPID := uint16(99)
				if qos == 0 {
					wantPID = 0
				}
				if string(p.Topic) != "a/b" || p.PID != wantPID ||
					!bytes.Equal(p.Payload, payload) {
					t.Errorf("v%d qos%d size %d: %q pid %d payload %d bytes", version, qos, size,
						p.Topic, p.PID, len(p.Payload))
				}
			}
		}
	}
}

func TestParsePublishWithProperties(t *testing.T) {
	body := []byte{0, 1, 't', 0, 5, 2, 0x01, 1, 'x'} // payload format indicator
	var p Publish
	if err := ParsePublish(PUBLISH|2, body, V5, &p); err != nil || string(p.Payload) != "x" ||
		p.PID != 5 {
		t.Errorf("%+v %v", p, err)
	}
	for cut := range body[:8] {
		if err := ParsePublish(PUBLISH|2, body[:cut], V5, &p); err == nil {
			t.Errorf("cut at %d accepted", cut)
		}
	}
}

func TestTemplate(t *testing.T) {
	for _, version := range []byte{V4, V5} {
		for qos := byte(0); qos <= 2; qos++ {
			tmpl := NewTemplate(version, "some/topic", qos, false, []byte("payload!"))
			if qos > 0 {
				tmpl.Bytes[tmpl.PID], tmpl.Bytes[tmpl.PID+1] = 0xAB, 0xCD
			} else if tmpl.PID != -1 {
				t.Errorf("qos 0 template has a packet identifier")
			}
			copy(tmpl.Bytes[tmpl.Payload:], "PAYLOAD?")
			h, body, n, err := Next(tmpl.Bytes)
			if err != nil || n != len(tmpl.Bytes) {
				t.Fatal(n, err)
			}
			var p Publish
			if err := ParsePublish(h, body, version, &p); err != nil {
				t.Fatal(err)
			}
			if string(p.Payload) != "PAYLOAD?" || string(p.Topic) != "some/topic" ||
				qos > 0 && p.PID != 0xABCD {
				t.Errorf("v%d qos%d: %q %q %x", version, qos, p.Topic, p.Payload, p.PID)
			}
		}
	}
}

func TestConnack(t *testing.T) {
	for _, version := range []byte{V4, V5} {
		_, body, _, _ := Next(AppendConnack(nil, version))
		c, err := ParseConnack(body, version)
		if err != nil || c.Code != 0 || c.ReceiveMax != 65535 || c.MaxQoS != 2 {
			t.Errorf("v%d: %+v %v", version, c, err)
		}
	}
	// reason string, receive maximum, assigned id, user property, maximum QoS,
	// subscription identifiers available
	props := []byte{
		0x1F,
		0,
		1,
		'r',
		0x21,
		0,
		20,
		0x12,
		0,
		2,
		'i',
		'd',
		0x26,
		0,
		1,
		'k',
		0,
		1,
		'v',
		0x24,
		1,
		0x29,
		1,
	}
	body := append([]byte{1, 0, byte(len(props))}, props...)
	c, err := ParseConnack(body, V5)
	if err != nil || !c.SessionPresent || c.ReceiveMax != 20 || c.MaxQoS != 1 {
		t.Errorf("%+v %v", c, err)
	}
	if _, err := ParseConnack(body[:len(body)-1], V5); err == nil {
		t.Error("cut properties accepted")
	}
	if _, err := ParseConnack([]byte{0, 0, 2, 0x99, 0}, V5); err == nil {
		t.Error("unknown property accepted")
	}
}

func TestSubscribe(t *testing.T) {
	for _, version := range []byte{V4, V5} {
		filters := []string{"a/+", "b/#", "c"}
		h, body, _, err := Next(AppendSubscribe(nil, version, 321, 1, filters...))
		if err != nil || h != SUBSCRIBE|2 {
			t.Fatalf("header %x %v", h, err)
		}
		var got []string
		pid, err := ParseSubscribe(body, version, func(f []byte, o byte) {
			if o != 1 {
				t.Errorf("options %x", o)
			}
			got = append(got, string(f))
		})
		if err != nil || pid != 321 || len(got) != 3 || got[0] != "a/+" || got[2] != "c" {
			t.Errorf("%d %q %v", pid, got, err)
		}
		_, body, _, _ = Next(AppendSuback(nil, version, 321, []byte{0, 1, 0x80}))
		pid, codes, err := ParseSuback(body, version)
		if err != nil || pid != 321 || !bytes.Equal(codes, []byte{0, 1, 0x80}) {
			t.Errorf("SUBACK: %d %x %v", pid, codes, err)
		}
	}
}

func TestDecodeDoesNotAllocate(t *testing.T) {
	if alone.Rerun(t) {
		return
	}
	b := AppendPublish(nil, V5, "a/b", 1, false, 99, make([]byte, 64))
	var p Publish
	allocs := alone.AllocsPerRun(t, 100, func() {
		h, body, _, _ := Next(b)
		if ParsePublish(h, body, V5, &p) != nil {
			t.Fatal("parse")
		}
	})
	if allocs != 0 {
		t.Errorf("%v allocations per PUBLISH", allocs)
	}
}

func FuzzDecode(f *testing.F) {
	f.Add(AppendPublish(nil, V5, "a/b", 1, false, 99, []byte("x")))
	f.Add(AppendConnack(nil, V5))
	f.Add(AppendSubscribe(nil, V4, 1, 1, "a"))
	f.Fuzz(func(t *testing.T, b []byte) {
		h, body, n, err := Next(b)
		if err != nil || n == 0 {
			return
		}
		var p Publish
		for _, v := range []byte{V4, V5} {
			_ = ParsePublish(h, body, v, &p)
			_, _ = ParseConnack(body, v)
			_, _, _ = ParseSuback(body, v)
			_, _ = ParseSubscribe(body, v, func([]byte, byte) {})
		}
		_, _ = ParseAck(body)
		_, _ = ParseConnect(body)
	})
}

func BenchmarkDecodePublish(b *testing.B) {
	buf := AppendPublish(nil, V4, "load/pairs/17", 1, false, 99, make([]byte, 64))
	var p Publish
	for b.Loop() {
		h, body, _, _ := Next(buf)
		_ = ParsePublish(h, body, V4, &p)
	}
}
