package disk_test

import (
	"context"
	"fmt"
	"os"
	"path/filepath"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/storage/disk"
)

// A retained message is still there when another broker opens the file.
func ExampleOpen() {
	dir, err := os.MkdirTemp("", "shoal")
	if err != nil {
		fmt.Println(err)
		return
	}
	defer func() { _ = os.RemoveAll(dir) }()
	ctx := context.Background()
	for range 2 {
		b, err := shoal.New(shoal.WithAnonymous(),
			shoal.WithStorage(disk.Open(filepath.Join(dir, "mqtt.db"))))
		if err != nil {
			fmt.Println(err)
			return
		}
		if err := b.Start(ctx); err != nil {
			fmt.Println(err)
			return
		}
		fmt.Println("retained messages:", b.Metrics().RetainedMessages)
		err = b.Publish(ctx, shoal.Message{TopicName: "a", Payload: []byte("x"), QoS: 1, Retain: true})
		if err != nil {
			fmt.Println(err)
		}
		if err := b.Shutdown(ctx); err != nil {
			fmt.Println(err)
		}
	}
	// Output:
	// retained messages: 0
	// retained messages: 1
}
