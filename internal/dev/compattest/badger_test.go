package compattest_test

import (
	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/storage/badger"
)

func init() { openBadger = func(dir string) shoal.Storage { return badger.Open(dir) } }
