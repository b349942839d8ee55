package builtin_test

import (
	"bytes"
	"context"
	"crypto/pbkdf2"
	"crypto/sha256"
	"crypto/sha512"
	"encoding/csv"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/auth/builtin"
	"github.com/shoalmq/shoal/auth/file"
	"github.com/shoalmq/shoal/internal/testkit/parsertest"
	"github.com/shoalmq/shoal/packets"
)

// pwHash is a fast hash of "pw".
const pwHash = "$6$MDEyMzQ1Njc4OWFi$" +
	"8/vLlIBNWDWQNrOsnABF7HBJVefyJvNB1+8wiFDgRR4kb+nKGzWaXywQa+GaVEC8ptdoroDyOZKpi4iEm1M3Ww=="

// devices returns a CSV file with users that have no passwords.
func devices(from, to int) string {
	text := []byte("name\n")
	for i := from; i < to; i++ {
		text = fmt.Appendf(text, "device-%07d\n", i)
	}
	return string(text)
}

func files(texts ...string) (all []builtin.File) {
	for _, text := range texts {
		all = append(all, builtin.File{Name: "f", Data: []byte(strings.ReplaceAll(text, "HASH", pwHash))})
	}
	return all
}

func (r *rig) mustImport(o builtin.ImportOptions, texts ...string) builtin.ImportResult {
	r.t.Helper()
	result, err := r.Import(r.t.Context(), o, files(texts...)...)
	require.NoError(r.t, err, "%.500q", texts)
	return result
}

func (r *rig) export(format builtin.Format, hashes bool) string {
	r.t.Helper()
	var text strings.Builder
	require.NoError(r.t, r.Export(r.t.Context(), &text,
		builtin.ExportOptions{Format: format, Hashes: hashes}))
	return text.String()
}

func counts(r builtin.ImportResult) [3]int { return [3]int{r.Created, r.Updated, r.Unchanged} }

const everything = `
order: as-written
anonymous: true
rules: [{allow: both, topic: home/%u/#}, {deny: both, topic: "secret/#"}]
anonymous-rules: [{allow: subscribe, topic: news}]
groups:
  staff:
    rules:
      - {deny: publish, topic: news/#, qos: [2], retain: true}
      - {allow: subscribe, topics: [news/#, "$SYS/#"]}
  empty:
users:
  ann:
    password: HASH
    groups: [staff, empty]
    rules: [{allow: publish, topic: "%{site}/a; \"b\""}, {allow: both, topic: c/%c}]
    attributes: {site: "=1+1", "007": "x;=2"}
  "=cmd|' /c calc'!A0": {password: HASH, mount-point: "-t1", superuser: true}
  "861234567890123": {password: HASH, disabled: true}
  "'0 “ü”: #": {password: HASH}
  root: {password: HASH, superuser: true}
`

func TestExportAndImportAgain(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := start(t, builtin.Config{})
		require.Equal(t, [3]int{8, 0, 0}, counts(r.mustImport(builtin.ImportOptions{}, everything)))
		whole := r.export(builtin.YAML, true)
		for _, format := range []builtin.Format{builtin.YAML, builtin.CSV} {
			for _, hashes := range []bool{false, true} {
				result := r.mustImport(builtin.ImportOptions{}, r.export(format, hashes))
				require.Zero(t, result.Created+result.Updated)
			}
		}
		groups, _, _ := strings.Cut(whole, "users:")
		for _, texts := range [][]string{{whole}, {r.export(builtin.CSV, true), groups}} {
			other := start(t, builtin.Config{})
			other.mustImport(builtin.ImportOptions{}, texts...)
			require.Equal(t, whole, other.export(builtin.YAML, true))
		}

		path := filepath.Join(t.TempDir(), "users.yml")
		require.NoError(t, os.WriteFile(path, []byte(whole), 0o600))
		f, err := file.New(file.Config{Path: path, NoWatch: true})
		require.NoError(t, err, "package file reads it")
		require.NoError(t, f.Close())
	})
}

func TestExportedCellsStayText(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := start(t, builtin.Config{})
		r.mustImport(builtin.ImportOptions{}, everything)
		require.Equal(t, "\ufeff"+strings.ReplaceAll(
			`name,groups,rules,mount_point,superuser,disabled,attribute.007,attribute.site
''0 “ü”: #,,,,false,false,,
'861234567890123,,,,false,true,,
'=cmd|' /c calc'!A0,,,'-t1,true,false,,
ann,"staff, empty","allow publish ""%{site}/a; \""b\""""; allow both c/%c",,false,false,"x;=2",'=1+1
root,,,,true,false,,
`, "\n", "\r\n"), r.export(builtin.CSV, false))
	})
}

func TestExportForMosquittoAllowsNoMore(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := start(t, builtin.Config{})
		r.mustImport(builtin.ImportOptions{}, everything)
		require.Equal(t, `topic read news
topic deny secret/#
pattern readwrite home/%u/#
pattern deny secret/#

# the user "'0 “ü”: #" is left out: mosquitto cannot read its name

# the user "861234567890123" is left out: it is disabled

# the user "=cmd|' /c calc'!A0" is left out: it has a mount point

user ann
# left out for its placeholder: allow publish "%{site}/a; \"b\""
# left out for its placeholder: allow both c/%c
# the next line denies more than: deny publish qos=2 retain=true news/#
topic deny news/#
topic read news/#
topic read $SYS/#
topic deny secret/#

user root
topic readwrite #
topic read $SYS/#
`, r.export(builtin.MosquittoACL, false))
		require.Contains(t, r.export(builtin.MosquittoPasswords, true), "\nann:"+pwHash+"\nroot:")
		require.ErrorIs(t, r.Export(t.Context(), new(bytes.Buffer),
			builtin.ExportOptions{Format: builtin.MosquittoPasswords}), fs.ErrInvalid)
	})
}

func TestImportFromMosquitto(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const passwords, rules = "# made by hand\nann:HASH\nbob:HASH\n",
			"user ann\ntopic write a/#\ntopic deny a/b\nuser gone\ntopic x\npattern read u/%u\n"
		for _, steps := range [][][]string{{{passwords}, {rules}}, {{rules, passwords}}} {
			r := start(t, builtin.Config{})
			var result builtin.ImportResult
			for _, texts := range steps {
				result = r.mustImport(builtin.ImportOptions{}, texts...)
			}
			require.Contains(t, fmt.Sprint(result.Notes), `f:4: the user "gone" does not exist`)
			require.Contains(t, fmt.Sprint(result.Notes), "filter-on-delivery")
			ann, bob := r.connect("ann", "pw"), r.connect("bob", "pw")
			require.False(t, ann.Publish(1, "a/a", "").IsError())
			require.Equal(t, packets.NotAuthorized, ann.Publish(1, "a/b", ""))
			require.True(t, bob.MaySubscribe("u/bob"))
			require.False(t, bob.MaySubscribe("u/ann"))
		}
	})
}

func TestImportFromEMQX(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const heading = "user_id,password_hash,salt,is_superuser\n"
		r := start(t, builtin.Config{})
		r.mustImport(builtin.ImportOptions{}, heading+fmt.Sprintf(
			"prefix,%x,5a17,true\nsuffix,%X,5a17,false\nnone,%x,,false\n", sha256.Sum256([]byte("5a17pw")),
			sha256.Sum256([]byte("pw5a17")), sha512.Sum512([]byte("pw"))))
		key, err := pbkdf2.Key(sha256.New, "pw", []byte("5a17"), 4096, 32)
		require.NoError(t, err)
		r.mustImport(builtin.ImportOptions{PBKDF2: "sha256"}, heading+fmt.Sprintf("slow,%x,5a17,", key))
		for _, name := range []string{"prefix", "suffix", "none", "slow"} {
			require.Equal(t, name == "prefix", r.connect(name, "pw").MaySubscribe("#"))
			r.refuses(name, "pw5")
		}
	})
}

func TestCSVAsSpreadsheetsSaveIt(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const plain = "name,hash,rules,disabled\nü,HASH,\"allow both a\nallow both b\",true\nb,HASH,,\n"
		utf16 := []byte{0xff, 0xfe}
		for _, c := range strings.NewReplacer(",", "\t", "HASH", pwHash).Replace(plain) {
			utf16 = append(utf16, byte(c), 0)
		}
		r := start(t, builtin.Config{})
		r.mustImport(builtin.ImportOptions{}, plain)
		for _, text := range []string{
			"\ufeff" + strings.NewReplacer(",", ";", "\n", "\r\n", "true", "WAHR").Replace(plain),
			"sep=;\n" + strings.ReplaceAll(plain, ",", ";"),
			"User,,,\n,,,\n" + plain + ",,,\n\n",
			"Disabled, User Name ,Password Hash,Rules,\nYes, ü ,HASH,allow both a; allow both b,\n0,b,HASH",
			string(utf16),
			strings.ReplaceAll(plain, ",", ", "),
		} {
			require.Equal(t, [3]int{0, 0, 2}, counts(r.mustImport(builtin.ImportOptions{}, text)), text)
		}
		result := r.mustImport(builtin.ImportOptions{IgnoreUnknownColumns: true},
			"name,notes,hash\nu\u0308,bought in May,HASH")
		require.Equal(t, 1, result.Created)
		require.Contains(t, fmt.Sprint(result.Notes), "f:2: the name has a separate accent")
	})
}

func TestMistakesChangeNothing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := start(t, builtin.Config{})
		r.create(builtin.User{Name: "old"})
		for text, want := range map[string][]string{
			"name,password,groups,disabled\ngood,s3cret\n,s3cret\nb,\nc,s3cret,g\nd,s3cret,,maybe\n" +
				"good,s3cret\nold,s3cret\ne,s3cret,,,x\n8.61235E+14,s3cret\nf,s3cret \ng,HASH\nh,s3\"cret": {
				"f:3: the name is empty", `f:4: the user "b" has no password`, `f:5: the user "c": the group`,
				"f:6: disabled must be", `f:7: the user "good" is there twice; see f:2`, "f:8: the user \"old\" e",
				"f:9: cell 5", "f:10: a spreadsheet has rounded", "f:11: the password starts or ends",
				"f:12: the password is a hash", "f:13: a quotation mark",
			},
			"name,hash,group\na,HASH,g\nb,HASH,g": {`f:2: the user "a": the group "g" does not`},
			"name,disbled\na,true":                {`f:1: the column "disbled" is unknown`},
			"name,hash\na,s3cret":                 {"f:2: the hash is neither"},
			"name,password\n\xfc,s3cret":          {"f:2: the line is not in UTF-8"},
			"ann,s3cret\nbob,s3cret":              {"row of headings"},
			"PK\x03\x04":                          {"CSV UTF-8"},
			"\n":                                  {"it is empty"},
			"a:HASH\nb:s3cret\n":                  {`f:2: user "b"`},
			"user a\ntopic raed b":                {"f:2: the access is"},
			"users:\n  a:\n    password: s3cret":  {"f:3:15: users.a.password"},
		} {
			_, err := r.Import(t.Context(), builtin.ImportOptions{}, files(text)...)
			mistakes := new(builtin.ImportError)
			require.ErrorAs(t, err, &mistakes, text)
			require.Len(t, mistakes.Problems, len(want), err)
			for _, part := range want {
				require.ErrorContains(t, err, part)
			}
			require.NotContains(t, err.Error(), "cret")
			require.NotContains(t, err.Error(), pwHash[20:])
		}
		_, err := r.Import(t.Context(), builtin.ImportOptions{}, files(devices(0, 150))...)
		require.ErrorContains(t, err, "and 50 more")
		require.Equal(t, []string{"old"}, r.names(builtin.ListOptions{}))
	})
}

func TestImportOfExistingUsers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := start(t, builtin.Config{})
		r.mustImport(builtin.ImportOptions{}, "name,password,rules\nann,chosen,allow both a")
		c := r.connect("ann", "chosen")
		const text = "name,hash,attribute.site\nann,,7\nbob,HASH,8"
		dry := builtin.ImportOptions{Existing: builtin.UpdateExisting, DryRun: true}
		require.Equal(t, [3]int{1, 1, 0}, counts(r.mustImport(dry, text)))
		keep := builtin.ImportOptions{Existing: builtin.KeepExisting}
		require.Equal(t, [3]int{1, 0, 1}, counts(r.mustImport(keep, text)))
		update := builtin.ImportOptions{Existing: builtin.UpdateExisting}
		require.Equal(t, [3]int{0, 1, 1}, counts(r.mustImport(update, text)))
		require.Equal(t, [3]int{0, 0, 1}, counts(r.mustImport(update, "name,password\nann,chosen")))
		require.False(t, c.Publish(1, "a", "it has kept its password and its rules").IsError())

		update.RandomPasswords = true
		_, err := r.Import(t.Context(), update, files("name,password\nann,short")...)
		require.ErrorContains(t, err, "at least 16")
		r.mustImport(update, "name,password\nann,0123456789abcdef")
		c.ExpectDisconnect(packets.NotAuthorized)
		r.connect("ann", "0123456789abcdef")
		require.Contains(t, r.export(builtin.MosquittoPasswords, true), "ann:$6$")
	})
}

func TestInterruptedImportContinues(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const total = 10_500
		r := start(t, builtin.Config{})
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		var first, second bytes.Buffer
		result, err := r.Import(ctx, builtin.ImportOptions{Passwords: &first, Progress: func(done, of int) {
			require.Equal(t, total, of)
			if done > 10_100 {
				cancel()
			}
		}}, files(devices(0, total))...)
		require.ErrorContains(t, err, "stopped after 10000 of 10500")
		require.Equal(t, 10_000, result.Created)
		require.Equal(t, [3]int{500, 0, 10_000}, counts(r.mustImport(
			builtin.ImportOptions{Passwords: &second, Existing: builtin.KeepExisting}, devices(0, total))))
		for want, text := range map[int]*bytes.Buffer{10_000: &first, 500: &second} {
			rows, err := csv.NewReader(text).ReadAll()
			require.NoError(t, err)
			require.Len(t, rows, want+1)
			r.connect(rows[want][0], rows[want][1])
		}
	})
}

func TestImportDoesNotOverwriteAnEditor(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := start(t, builtin.Config{})
		_, err := r.Import(t.Context(), builtin.ImportOptions{Progress: func(int, int) {
			r.create(builtin.User{Name: "bob"})
		}}, files("ann:HASH\nbob:HASH")...)
		require.ErrorIs(t, err, shoal.ErrConflict)
		require.Equal(t, []string{"bob"}, r.names(builtin.ListOptions{}))
	})
}

func FuzzImport(f *testing.F) {
	for _, seed := range []string{everything, "name;rules\na;allow both a", "a:HASH", "pattern a"} {
		f.Add(seed)
	}
	r := start(f, builtin.Config{})
	limits := parsertest.Limits{Fixed: 1 << 20, PerByte: 5000, Variants: 25}
	f.Fuzz(func(t *testing.T, text string) {
		limits.Check(t, files(text)[0].Data, func(data []byte) {
			o := builtin.ImportOptions{DryRun: true, Passwords: new(bytes.Buffer)}
			if _, err := r.Import(t.Context(), o, builtin.File{Name: "f", Data: data}); err != nil {
				require.ErrorIs(t, err, fs.ErrInvalid)
			}
		})
	})
}
