//go:build integration

package redis_test

import (
	"os"
	"testing"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/internal/testkit/testservers"
	"github.com/shoalmq/shoal/storage/redis"
	"github.com/shoalmq/shoal/storage/storagetest"
)

func BenchmarkCommit(b *testing.B) {
	url := "redis://" + testservers.Redis(b).Addr()
	storagetest.Benchmark(b, func(_ *testing.B, dir string) shoal.Storage {
		return redis.Open(url, redis.WithPrefix(dir+":"))
	})
}

// BenchmarkSize measures the files of a server. The server is started again before the store is
// opened again, so that the time to open includes the time in which the server loads its files.
func BenchmarkSize(b *testing.B) {
	servers := make(map[string]*testservers.Server) // by the directory of their files
	storagetest.BenchmarkSize(b, func(dir string) shoal.Storage {
		server, ok := servers[dir]
		if ok {
			server.Kill()
			server.Start()
		} else {
			server = testservers.Redis(b, "--dir", dir)
			servers[dir] = server
		}
		return redis.Open("redis://" + server.Addr())
	})
}

// BenchmarkBroker reports the size of the server's files, and logs the memory of the server.
func BenchmarkBroker(b *testing.B) {
	const address = "SHOAL_TEST_REDIS" // for the process that BenchmarkBroker starts
	var disk storagetest.Disk
	if os.Getenv(address) == "" {
		dir := b.TempDir()
		server := testservers.Redis(b, "--dir", dir)
		b.Setenv(address, server.Addr())
		disk = func() int64 {
			b.Log(server.RedisInfo("memory"))
			return storagetest.OnDisk(b, dir)
		}
	}
	storagetest.BenchmarkBroker(b, func(dir string) shoal.Storage {
		return redis.Open("redis://"+os.Getenv(address), redis.WithPrefix(dir+":"))
	}, disk)
}

func BenchmarkDrop(b *testing.B) {
	url := "redis://" + testservers.Redis(b).Addr()
	storagetest.BenchmarkDrop(b, func(dir string) shoal.Storage {
		return redis.Open(url, redis.WithPrefix(dir+":"))
	})
}
