package storagetest

// remedies says for each subtest of Run what a driver that fails it usually has to change.
var remedies = map[string]string{
	"PutDelete": "store an Op with a Value in place of the old entry, and delete the entry for a " +
		"nil Value; neither a missing entry nor a Commit without operations is an error",
	"DeleteSpace": "for an Op with a nil Key, delete all entries of its Space and no others",
	"OrderOfOps":  "apply the operations of a Commit in their order",
	"EmptyValue": "test for Value == nil, not for its length, and let Scan pass []byte{} where " +
		"the database returns nil or NULL for an empty value",
	"Refused":  "call Op.Check for all operations before writing any, and return its error",
	"Repeated": "let the same Commit succeed twice: replace entries, and ignore missing ones",
	"CallersSlices": "copy the keys and values that are kept after Commit has returned, and " +
		"change neither them nor the operations",
	"BigBatch":   "accept 10,000 operations in one Commit, with several statements if necessary",
	"BigValues":  "store values of more than 1 MB whole",
	"LongKeys":   "store and order keys of 65,600 bytes whole; an index may cut them",
	"LongSpaces": "accept names of Spaces of 65,600 bytes, for example as a hash",
	"SpacesApart": "compare the names of Spaces byte by byte, without patterns or collations, and " +
		"keep them apart from the keys; in SQL, use a binary column",
	"ScanOrder":   "order keys by their unsigned bytes; in SQL, use a binary column and ORDER BY",
	"ScanFrom":    "begin at the first key that is not less than from; in SQL, nil would be NULL",
	"ScanStops":   "stop at the first error of the function, and return it without wrapping it",
	"ScanUnknown": "treat a Space that was never written as an empty one",
	"Context": "return ctx.Err() at the beginning of Commit and Scan, and between entries; with " +
		"database/sql, use QueryContext and return rows.Err()",
	"Concurrent": "allow calls from several goroutines; with SQLite, set a busy timeout and begin " +
		"transactions immediately, or call SetMaxOpenConns(1)",
	"Closed": "remember Close, and then return shoal.ErrStorageClosed from each Commit and Scan",
	"Reopen": "keep the data in the directory that open gets, or leave out storagetest.Persistent",
	"Model":  "repeat the operations that are printed above, which end with a wrong entry",
	"FenceOrder": "write a Space unless it was written with a greater Fence, and otherwise return " +
		"it as stale; compare Epoch first, and then Step",
	"FenceSpaces":        "keep a Fence for each Space, and write the others although one is stale",
	"FenceAlone":         "check and store the Fence also of a Space that has no operation",
	"FenceOutlivesSpace": "keep the Fence for shoal.FenceTime after its Space is empty or deleted",
	"FenceRefused":       "call Op.Check for all operations before writing an entry or a Fence",
	"FenceRace":          "check the Fence and write the Space in one transaction",
	"Spaces":             "list each Space with entries whose name begins with the prefix",
	"BodiesAndRanges": "let Scan pass the Value followed by the Body, and delete the keys " +
		"from Key up to but not including End",
	"LongRange": "delete a range of any length, in several steps if necessary",
}
