package unittest

import (
	"testing"

	"github.com/shoalmq/shoal/internal/testkit/leaktest"
)

func TestMain(m *testing.M) { leaktest.Main(m) }
