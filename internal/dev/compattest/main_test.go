package compattest_test

import (
	"flag"
	"testing"

	"github.com/shoalmq/shoal/internal/testkit/leaktest"
	"github.com/shoalmq/shoal/internal/testkit/longtest"
)

func TestMain(m *testing.M) {
	// These brokers run in real time, and share the threads of this process. While the processes of
	// another package's tests have most of the CPU, many at once could miss their time limits.
	_ = flag.Set("test.parallel", "3") // the flag exists, and -parallel still overrides it
	longtest.NotShort()
	leaktest.Main(m)
}
