package openapi

import "github.com/wherry-project/wherry/internal/api"

// tree returns the paths of a document. params and op give their parts the form of the document's version.
func (r *router) tree(params func([]param) []any, op func(*operation) node) node {
	paths := node{}
	for _, at := range r.routes {
		item := node{}
		if len(at.params) > 0 {
			item["parameters"] = params(at.params)
		}
		for method, o := range at.ops {
			item[method] = op(o)
		}
		paths[at.path] = item
	}
	return paths
}

// tree3 returns the v3 document for the kinds of one group and version.
func tree3(kinds []*api.Kind) node {
	s := newShaper(false)
	paths := newRouter(s, kinds).tree(params3, s.op3)
	return node{
		"openapi":    "3.0.0",
		"info":       info(),
		"paths":      paths,
		"components": node{"schemas": s.out},
	}
}

func info() node { return node{"title": "Kubernetes", "version": "unversioned"} }

func params3(all []param) []any {
	out := make([]any, len(all))
	for i, p := range all {
		n := node{"name": p.name, "in": p.in, "schema": node{"type": p.typ, "uniqueItems": true}}
		if p.text != "" {
			n["description"] = p.text
		}
		if p.in == "path" {
			n["required"] = true
		}
		out[i] = n
	}
	return out
}

func (s *shaper) op3(o *operation) node {
	n := node{
		"operationId": o.id, "description": o.text, "parameters": params3(o.params),
		extAction: o.action, extGVK: gvkNode(o.gvk),
	}
	if o.in != "" {
		content := node{}
		media := []string{"*/*"}
		if o.patch != nil {
			media = o.patch
		}
		for _, m := range media {
			content[m] = node{"schema": node{"$ref": s.ref(o.in)}}
		}
		n["requestBody"] = node{"content": content, "required": o.action == "post" || o.action == "put" || o.patch != nil}
	}
	answer := node{"description": "OK"}
	if o.out != "" {
		content := node{}
		for _, m := range o.media {
			content[m] = node{"schema": node{"$ref": s.ref(o.out)}}
		}
		answer["content"] = content
	}
	responses := node{"200": answer, "401": node{"description": "Unauthorized"}}
	if o.created {
		made := node{"description": "Created"}
		if c, ok := answer["content"]; ok {
			made["content"] = c
		}
		responses["201"] = made
	}
	n["responses"] = responses
	return n
}

// tree2 returns the v2 document for some kinds.
func tree2(kinds []*api.Kind) node {
	s := newShaper(true)
	paths := newRouter(s, kinds).tree(params2, s.op2)
	return node{"swagger": "2.0", "info": info(), "paths": paths, "definitions": s.out}
}

func params2(all []param) []any {
	out := make([]any, len(all))
	for i, p := range all {
		n := node{"name": p.name, "in": p.in, "type": p.typ, "uniqueItems": true}
		if p.text != "" {
			n["description"] = p.text
		}
		if p.in == "path" {
			n["required"] = true
		}
		out[i] = n
	}
	return out
}

func (s *shaper) op2(o *operation) node {
	n := node{
		"operationId": o.id, "description": o.text,
		"schemes":  []string{"https"},
		"consumes": []string{"*/*"}, "produces": o.media,
		extAction: o.action, extGVK: gvkNode(o.gvk),
	}
	params := params2(o.params)
	if o.patch != nil {
		n["consumes"] = o.patch
	}
	if o.in != "" {
		params = append(params, node{
			"name": "body", "in": "body", "required": o.action == "post" || o.action == "put" || o.patch != nil,
			"schema": node{"$ref": s.ref(o.in)},
		})
	}
	n["parameters"] = params
	answer := node{"description": "OK"}
	if o.out != "" {
		answer["schema"] = node{"$ref": s.ref(o.out)}
	}
	responses := node{"200": answer, "401": node{"description": "Unauthorized"}}
	if o.created {
		made := node{"description": "Created"}
		if c, ok := answer["schema"]; ok {
			made["schema"] = c
		}
		responses["201"] = made
	}
	n["responses"] = responses
	return n
}
