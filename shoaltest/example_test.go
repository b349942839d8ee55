package shoaltest_test

import (
	"context"
	"crypto/tls"
	"fmt"
	"log"
	"net"
	"strings"

	"github.com/eclipse/paho.golang/paho"

	"github.com/shoalmq/shoal/shoaltest"
)

// Start is for code without a test, such as TestMain. A test calls New instead, and needs no Close.
func ExampleStart() {
	s, err := shoaltest.Start()
	if err != nil {
		log.Fatal(err)
	}
	defer s.Close()

	conn, err := net.Dial("tcp", s.Addr())
	if err != nil {
		panic(err)
	}
	defer conn.Close()
	ctx := context.Background()
	door := paho.NewClient(paho.ClientConfig{Conn: conn})
	if _, err := door.Connect(ctx, &paho.Connect{ClientID: "door"}); err != nil {
		panic(err)
	}
	state := &paho.Publish{Topic: "door/state", Payload: []byte("open"), QoS: 1}
	if _, err := door.Publish(ctx, state); err != nil {
		panic(err)
	}

	for _, m := range s.Messages() {
		fmt.Printf("%s: %s is %s\n", m.Publisher, m.TopicName, m.Payload)
	}
	// Output: door: door/state is open
}

func ExampleServer_TLSConfig() {
	s, err := shoaltest.Start()
	if err != nil {
		log.Fatal(err)
	}
	defer s.Close()

	conn, err := tls.Dial("tcp", strings.TrimPrefix(s.TLSURL(), "tls://"), s.TLSConfig())
	if err != nil {
		panic(err)
	}
	defer conn.Close()
	fmt.Println(conn.ConnectionState().PeerCertificates[0].DNSNames)
	// Output: [localhost]
}
