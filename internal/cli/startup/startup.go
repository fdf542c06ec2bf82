// Package startup shortens the initialization of kubectl's libraries, which takes longer than most commands. It must act before
// main, so importing it has the effect. Go initializes a package soon after its imports: keep them few.
package startup

import (
	"os"
	"runtime"
	"runtime/debug"
	"strings"

	"github.com/chai2010/gettext-go"
	"k8s.io/kubectl/pkg/util/i18n"
)

func init() {
	useHugePages()
	postponeCollection()
	// kubectl would compress, unpack and parse a catalog of messages, even for English. Wherry's own texts have no translations.
	// Go initializes packages in the order of their paths. If kubectl's came first, this call fails, and the start is only slower.
	_ = i18n.SetLoadTranslationsFunc(func() error { return nil })
	if RunsCompose() {
		gettext.BindLocale(withoutHelp{gettext.New("", "")})
	}
}

// RunsCompose reports whether this process is `wherry compose`, which runs no command of kubectl.
func RunsCompose() bool { return len(os.Args) > 1 && os.Args[1] == "compose" }

// withoutHelp is a catalog that lacks the descriptions and examples of kubectl's commands, which kubectl formats while it is
// initialized.
type withoutHelp struct{ gettext.Gettexter }

// PGettext recognizes these texts by their empty first line. kubectl parses some of its other texts.
func (withoutHelp) PGettext(_, text string) string {
	if strings.HasPrefix(text, "\n") {
		return ""
	}
	return text
}

// postponedPercent is the value of GOGC that lets the heap grow to 36 MB, instead of 4 MB, before the first garbage collection.
const postponedPercent = 900

// postponeCollection spares most commands all garbage collections. After the first collection, the usual pace returns.
func postponeCollection() {
	if os.Getenv("GOGC") != "" {
		return
	}
	usual := debug.SetGCPercent(postponedPercent)
	runtime.AddCleanup(new(*int), func(percent int) { debug.SetGCPercent(percent) }, usual)
}
