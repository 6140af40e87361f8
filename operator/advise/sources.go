package advise

import "slices"

// source is one text that was read: a definition of the catalog, or a recorded statement.
type source struct {
	object      string
	statements  []statement
	whole       bool   // all of it could be read
	name        string // by which other sources run it: a routine's, or for an extension's trigger its table's. Empty if it runs by itself.
	ofExtension bool
	recorded    *recorded // nil for a definition
	kinds       []Kind
}

// callees are the names by which a source may run others. DDL only names a routine.
func (src *source) callees() (names []string) {
	for _, s := range src.statements {
		if s.place == defines || s.place == sent && definesPermanent(s.words, 0) {
			continue
		}
		for i, w := range s.words {
			if w.form != literal && s.is(i+1, "(") {
				names = append(names, w.text)
			} else if at := s.written(i); at >= 0 {
				names = append(names, s.at(s.relation(at)).text)
			}
		}
	}
	return names
}

// callGraph has the sources that run only if another names them, by that name.
type callGraph map[string][]*source

// reach gives the roots, and all that they may run.
func (g callGraph) reach(roots ...*source) map[*source]bool {
	reached := map[*source]bool{}
	for todo := slices.Clone(roots); len(todo) > 0; {
		src := todo[len(todo)-1]
		if todo = todo[:len(todo)-1]; !reached[src] {
			reached[src] = true
			for _, name := range src.callees() {
				todo = append(todo, g[name]...)
			}
		}
	}
	return reached
}

func (s *survey) sourcesThat(keep func(*source) bool) []*source {
	return slices.DeleteFunc(slices.Clone(s.sources), func(src *source) bool { return !keep(src) })
}

// matchSources applies the rules to every source that may run.
func (s *survey) matchSources() {
	graph := callGraph{}
	for _, src := range s.sources {
		if src.name != "" {
			graph[src.name] = append(graph[src.name], src)
		}
		for _, st := range src.statements {
			s.tables.noteTemporary(st.words)
		}
	}
	used := graph.reach(s.sourcesThat(func(src *source) bool { return !src.ofExtension })...)
	repeated := graph.reach(s.sourcesThat(func(src *source) bool { return src.name == "" && (src.recorded == nil || src.recorded.repeats()) })...)
	s.sources = s.sourcesThat(func(src *source) bool { return used[src] })
	type finding struct {
		Kind
		*runs
	}
	listed := map[finding]bool{}
	for _, src := range s.sources {
		src.kinds = s.tables.kindsOf(src.statements)
		if !repeated[src] {
			src.kinds = without(src.kinds, tableLockInFunction, advisoryLockRunsOnce)
		}
		if src.recorded != nil && !src.recorded.repeats() && slices.ContainsFunc(src.statements, migrates) {
			s.oneOff++
			src.kinds = onlyRefusals(src.kinds) // what is refused would fail in the next database that is migrated
		}
		for _, kind := range src.kinds {
			if src.recorded == nil || !listed[finding{kind, src.recorded.all}] {
				s.add(kind, src.object)
			}
			if src.recorded != nil {
				listed[finding{kind, src.recorded.all}] = true
			}
		}
		if !src.whole {
			s.unread.add(src.object)
		}
	}
	s.judgeLoad(graph)
}
