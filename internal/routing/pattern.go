package routing

import "regexp"

// Variables lists the nginx variables that URLs may contain, as $name or ${name}.
const Variables = "scheme host http_host best_http_host request_uri escaped_request_uri request_method remote_addr"

// PathRegexp compiles the Path of a Regexp match. As in ingress-nginx, the expression must match at the start of the
// path, and case is ignored.
func PathRegexp(path string) (*regexp.Regexp, error) {
	if _, err := regexp.Compile(path); err != nil { // such as "a)|(b", which would leave the group
		return nil, err
	}
	return regexp.Compile("(?i)^(?:" + path + ")")
}

// FullRegexp compiles an expression of the Gateway API. It must match the whole text, and case counts.
func FullRegexp(expression string) (*regexp.Regexp, error) {
	if _, err := regexp.Compile(expression); err != nil {
		return nil, err
	}
	return regexp.Compile("^(?:" + expression + ")$")
}
