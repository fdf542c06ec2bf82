package cli

import (
	"regexp"
	"strings"
	"testing"

	"github.com/wherry-project/wherry/internal/cli/compose/deploy"
)

func TestComposeTemplates(t *testing.T) {
	for _, c := range []struct{ format, want, failure string }{
		{format: `{{.Service}}\t{{upper .State}}`, want: "^web\tRUNNING\n$"},
		{format: `table {{ .Service }}\t{{json .State}}`, want: "^SERVICE +STATE\nweb +\"running\"\n$"},
		{format: "{{.Typo}}", failure: "`--format json` shows the fields"},
		{format: "{{.Name", failure: "--format"},
	} {
		var out strings.Builder
		wantError(t, printByTemplate(&out, []deploy.Container{{Service: "web", State: "running"}}, c.format), c.failure)
		if !regexp.MustCompile(c.want).MatchString(out.String()) {
			t.Errorf("%s: got %q, want %q", c.format, &out, c.want)
		}
	}
}
