package project

import (
	"fmt"
	"strings"
	"testing"
)

func TestMisspeltKeyHasLineAndSuggestion(t *testing.T) {
	const web = "services:\n  web:\n    image: a\n"
	for _, c := range []struct{ name, file, want string }{
		{"in a service", web + "    enviroment: {A: b}", `:4: unknown key "services.web.enviroment": did you mean "environment"?`},
		{"at the top", web + "volume: {}", `:4: unknown key "volume": did you mean "volumes"?`},
		{"the second of two", web + "    port: []\n    usre: a", `:5: unknown key "services.web.usre": did you mean "user"?`},
		{"in a list", web + "    ports:\n    - {traget: 1}", `:5: unknown key "services.web.ports.traget": did you mean "target"?`},
		{"in an anchor", "x-a: &a\n  restrat: always\n" + web + "    <<: [*a]", `:2: unknown key "services.web.restrat"`},
		{"in an included file", "include: [other.yaml]", `other.yaml:2: unknown key "services.db.imgae"`},
		{"like no key", web + "    interval: 1s", `:4: unknown key "services.web.interval": check its indentation`},
		{"another mistake", web + "    x-mine: 1\n    labels: {any: a}\n    read_only: []", "read_only must be a"},
		{"beside another mistake", web + "    usre: a\n    command: ${UNSET:?is needed}", "is needed"},
		{"a tolerated key", "include: [{Path: absent.yaml}]", "absent.yaml"},
		{"an alias of itself", "services: &a {web: {<<: *a}}", "web"},
	} {
		t.Run(c.name, func(t *testing.T) {
			enter(t, map[string]string{"compose.yaml": c.file, "other.yaml": "services:\n  db: {imgae: a}"})
			if _, err := Load(t.Context(), Options{}); !strings.Contains(fmt.Sprint(err), c.want) {
				t.Errorf("the file\n%s\ngives the error %v, want %s", c.file, err, c.want)
			}
		})
	}
}
