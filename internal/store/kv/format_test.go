package kv

import (
	"testing"

	"github.com/shoalmq/shoal/internal/testkit/formattest"
)

func TestFormat(t *testing.T) {
	formattest.Check(t, func(f *formattest.File) {
		f.Constants("spaces", "SpaceSessions")
		f.Text("prefix of a session's space", SessionPrefix)
		f.Text("space of a single broker's wills", SpaceWills)
		f.Text("space of a cluster's wills", SpaceClientWills)
		f.Text("space of bans", SpaceBans)
		f.Text("space of tables", SpaceTables)
		f.Text("space of delivery locks", SpaceDeliveryLocks)
		f.Text("generation, space and key", SpaceCluster+" "+string(GenerationKey))
		level := LevelOp()
		f.Op("level", level.Space, level.Key, level.Value)
		room := RoomOp(1001)
		f.Op("room", room.Space, room.Key, room.Value)
		f.Text("key that stops releases up to 0.9", StopKey)
	})
}
