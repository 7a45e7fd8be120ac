//! The part of Go's templates that people use with Docker's `--format`.
//!
//! The parser converts the text to a tree once. A `Renderer` walks that tree for each value. As in
//! Go, `dot` is the value that `{{.}}` stands for at the current position.

mod error;
mod functions;
mod parser;
mod value;

pub(crate) use error::TemplateError;

pub(crate) use value::Value;

use parser::{Block, Command, Element, Operand, Pipeline};

type Outcome<T> = Result<T, TemplateError>;

#[derive(Debug, Clone, PartialEq)]
pub(crate) struct Template(Vec<Element>);

impl Template {
    pub(crate) fn parse(text: &str) -> Outcome<Template> {
        parser::parse(text).map(Template)
    }

    pub(crate) fn render(&self, value: &Value) -> Outcome<String> {
        let mut renderer = Renderer {
            variables: vec![("$", value.clone())],
            text: String::new(),
        };
        renderer.elements(&self.0, value)?;
        Ok(renderer.text)
    }
}

struct Renderer<'a> {
    /// The variables in scope. A later one hides an earlier one of the same name.
    variables: Vec<(&'a str, Value)>,
    text: String,
}

impl<'a> Renderer<'a> {
    fn elements(&mut self, elements: &'a [Element], dot: &Value) -> Outcome<()> {
        let outer_variables = self.variables.len();

        for element in elements {
            match element {
                Element::Text(text) => self.text += text,
                Element::Print(pipeline) => self.print(pipeline, dot)?,
                Element::If(block) => {
                    let condition = self.declare(&block.pipeline, dot)?;
                    if condition.is_true() {
                        self.elements(&block.body, dot)?;
                    } else {
                        self.elements(&block.otherwise, dot)?;
                    }
                }
                Element::With(block) => {
                    let value = self.declare(&block.pipeline, dot)?;
                    if value.is_true() {
                        self.elements(&block.body, &value)?;
                    } else {
                        self.elements(&block.otherwise, dot)?;
                    }
                }
                Element::Range(block) => self.range(block, dot)?,
            }
        }

        self.variables.truncate(outer_variables);
        Ok(())
    }

    /// Prints the value of the pipeline, unless the pipeline assigns it to a variable.
    fn print(&mut self, pipeline: &'a Pipeline, dot: &Value) -> Outcome<()> {
        let value = self.declare(pipeline, dot)?;
        if pipeline.variables.is_empty() {
            self.check_parent(pipeline, dot)?;
            self.text += &value.to_string();
        }
        Ok(())
    }

    fn range(&mut self, block: &'a Block, dot: &Value) -> Outcome<()> {
        let entries = self.evaluate(&block.pipeline, dot)?.into_entries()?;
        if entries.is_empty() {
            return self.elements(&block.otherwise, dot);
        }

        let outer_variables = self.variables.len();
        for (key, value) in entries {
            // The last variable gets the value, and the one before it gets the key.
            let names = block.pipeline.variables.iter().rev().map(String::as_str);
            self.variables.extend(names.zip([value.clone(), key]));
            self.elements(&block.body, &value)?;
            self.variables.truncate(outer_variables);
        }
        Ok(())
    }

    /// Conditions and loops may read from an empty object, which is left out. To print from one is
    /// an error, which catches misspelled names.
    fn check_parent(&self, pipeline: &Pipeline, dot: &Value) -> Outcome<()> {
        if let [command] = &pipeline.commands[..]
            && let Operand::Field(parent, name) = &command.head
            && self.operand(parent, dot)? == Value::Missing
        {
            return Err(TemplateError::FieldOfMissingValue(name.clone()));
        }
        Ok(())
    }

    /// Evaluates the pipeline, and assigns the result to its variables.
    fn declare(&mut self, pipeline: &'a Pipeline, dot: &Value) -> Outcome<Value> {
        let value = self.evaluate(pipeline, dot)?;
        for name in &pipeline.variables {
            self.variables.push((name.as_str(), value.clone()));
        }
        Ok(value)
    }

    /// The result of each command is the last argument of the next one.
    fn evaluate(&self, pipeline: &Pipeline, dot: &Value) -> Outcome<Value> {
        let mut result = None;
        for command in &pipeline.commands {
            result = Some(self.command(command, result, dot)?);
        }
        Ok(result.unwrap_or(Value::Missing))
    }

    fn command(&self, command: &Command, piped: Option<Value>, dot: &Value) -> Outcome<Value> {
        let operands = command.arguments.iter().map(|it| self.operand(it, dot));
        let operands = operands.chain(piped.map(Ok));

        // These evaluate no more arguments than they need.
        if let Operand::Function(name @ ("and" | "or")) = command.head {
            let mut last = Value::Missing;
            for value in operands {
                last = value?;
                if last.is_true() == (name == "or") {
                    break;
                }
            }
            return Ok(last);
        }

        let arguments: Vec<Value> = operands.collect::<Outcome<_>>()?;
        match (&command.head, arguments.as_slice()) {
            (Operand::Function(name), arguments) => functions::call(name, arguments),
            (head, []) => self.operand(head, dot),
            (Operand::Field(_, method), [Value::Text(key)]) if method == "Label" => dot.label(key),
            (_, _) => Err(TemplateError::NotAFunction),
        }
    }

    fn operand(&self, operand: &Operand, dot: &Value) -> Outcome<Value> {
        match operand {
            Operand::Dot => Ok(dot.clone()),
            Operand::Literal(value) => Ok(value.clone()),
            Operand::Variable(name) => match self.variables.iter().rfind(|(it, _)| it == name) {
                Some((_, value)) => Ok(value.clone()),
                None => Err(TemplateError::UndefinedVariable(name.clone())),
            },
            Operand::Function(name) => functions::call(name, &[]),
            Operand::Nested(pipeline) => self.evaluate(pipeline, dot),
            Operand::Field(of, name) => self.operand(of, dot)?.field(name),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn render(template: &str) -> Outcome<String> {
        let object = r#"{"Name": "web app", "Size": 30000000000, "Labels": {"a": "1", "b": "<2>"},
            "Ports": [{"To": 80, "From": 8080}, {"To": 53}], "Args": ["x", "y"]}"#;
        Template::parse(template)?.render(&serde_json::from_str(object).expect("it is JSON"))
    }

    #[test]
    fn templates_give_what_go_gives() {
        for (template, expected) in [
            ("{{.Name}}:{{ .Size }}", "web app:30000000000"),
            (
                "{{.Labels}} {{.Args}} {{.Labels.c}}",
                "map[a:1 b:<2>] [x y] <no value>",
            ),
            ("{{json .Ports}}", r#"[{"To":80,"From":8080},{"To":53}]"#),
            (
                "{{.Name | title}} {{upper .Name | lower}} {{truncate .Name 2}}",
                "Web App web app we",
            ),
            (
                r#"{{join (split .Name " ") "}}"}} {{len .Args}}"#,
                "web}}app 2",
            ),
            (
                r#"{{(index .Ports 0).To}} {{index .Labels "b"}}{{index .Labels `c`}}"#,
                "80 <2>",
            ),
            (
                "{{range $k, $v := .Labels}}{{$k}}={{$v}},{{end}}",
                "a=1,b=<2>,",
            ),
            (
                "{{range $it := .Ports}}{{println $it.To $.Name}}{{end}}",
                "80 web app\n53 web app\n",
            ),
            (
                "{{range .None.Ports}}x{{else}}none{{end}} {{len .None}}",
                "none 0",
            ),
            (
                r#"{{if eq .Name "a" "b"}}1{{else if gt .Size 5}}2{{else}}3{{end}}"#,
                "2",
            ),
            (
                "{{if and .None .None.State}}1{{end}}{{or .None 7}} {{not .Args}}",
                "7 false",
            ),
            ("{{with .Labels}}{{.a}}{{end}} {{$x := 1}}{{$x}}", "1 1"),
            ("a \n {{- /* b */ -}} c {{-1}}", "ac -1"),
            (
                r#"{{printf "%-4s|%3d|%.3s|%q%%\n" "a" 1 .Name "b"}}"#,
                "a   |  1|web|\"b\"%\n",
            ),
            (r#"{{print 1 2 "a" 3}}{{pad "x" 1 2}}"#, "1 2a3 x  "),
        ] {
            assert_eq!(render(template).as_deref(), Ok(expected), "{template}");
        }
    }

    #[test]
    fn deep_nesting_is_refused_before_the_stack_overflows() {
        let templates = |depth: usize| {
            [
                format!("{}x{}", "{{if 1}}".repeat(depth), "{{end}}".repeat(depth)),
                format!("{{{{if 0}}}}{}{{{{end}}}}", "{{else if 0}}".repeat(depth)),
                format!("{{{{{}1{}}}}}", "(".repeat(depth), ")".repeat(depth)),
                format!("{{{{if {}}}}}{{{{end}}}}", ".None".repeat(depth)),
            ]
        };

        for template in templates(20) {
            assert!(render(&template).is_ok(), "{template}");
        }
        for template in templates(100_000) {
            assert!(render(&template).is_err_and(|it| it.to_string().contains("nested")));
        }
    }

    #[test]
    fn errors_name_the_mistake() {
        for (template, expected) in [
            ("{{.Name", "}} is missing"),
            ("{{if .Name}}", "{{end}} is missing"),
            ("{{end}}", "without a beginning"),
            ("{{}}", "a value is missing"),
            ("{{Name}}", "unknown function Name"),
            ("{{(len .Name}}", ") is missing"),
            ("{{upper}}", "wrong arguments for upper"),
            ("{{index .Args 2}}", "no index 2"),
            ("{{.None.State}}", "cannot read .State"),
            ("{{$x}}", "$x is not defined"),
            ("{{\"a}}", "quote is missing"),
        ] {
            let error = render(template).expect_err(template).to_string();
            assert!(error.contains(expected), "{template}: {error}");
        }
    }
}
