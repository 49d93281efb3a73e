//! `ui` command: serves the cluster's web page on a loopback port, with this user's rights.
//!
//! The page exchanges a one-time code for a session secret, and sends that in a header. There is no cookie, because browsers send
//! cookies to all ports of a host. So no other site, port or user of this machine can make a request that counts.

mod filter;
mod owner;
mod sessions;

use std::convert::Infallible;
use std::net::{Ipv4Addr, SocketAddr};
use std::process::Stdio;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use anyhow::Result;
use clap::Args;
use http::{HeaderValue, Request, Response, StatusCode, header};
use hyper::body::Incoming;
use hyper::service::service_fn;
use hyper_util::rt::{TokioIo, TokioTimer};
use serde_json::{Value, json};
use tokio::net::{TcpListener, TcpStream};
use trireme_cli_runtime::exit::Failure;
use trireme_cli_runtime::http::{Body, body};
use trireme_cli_runtime::limits::UI_ACCEPT_PAUSE;
use trireme_cli_runtime::output::{say, warn};
use trireme_cli_runtime::relay::{Relay, listen};
use trireme_cli_runtime::session::Session;
use trireme_cli_runtime::signals;

use self::filter::Route;
use self::sessions::{Entry, Sessions, new_secret};

/// Flags of `ui`.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  trireme ui
  trireme ui --no-browser
  trireme ui --no-browser --port 8002
  trireme ui --as ann

The page has the rights of the kubeconfig, until this command ends.
From another machine, forward the port: ssh -L 8002:127.0.0.1:8002 HOST")]
pub struct UiArgs {
    /// Local port; 0 for any free one
    #[arg(short = 'p', long, default_value_t = 0)]
    port: u16,
    /// Only print the address
    #[arg(long)]
    no_browser: bool,
}

/// State that all requests share.
struct Ui {
    relay: Relay,
    address: SocketAddr,
    sessions: Mutex<Sessions>,
}

/// Runs `trireme ui`.
pub async fn run(args: UiArgs, session: &Session) -> Result<()> {
    // Tell at once if no server can be reached.
    session.discovery().await?;
    signals::succeed_on_interrupt()?;
    let listener = listen(Ipv4Addr::LOCALHOST.into(), args.port).await?;
    let ui = Arc::new(Ui {
        relay: Relay::new(session)?,
        address: listener.local_addr()?,
        sessions: Mutex::default(),
    });
    say(format!("The page is at {}", ui.new_link(Entry::Printed)?))?;
    say("This address signs in once. Press Ctrl-C to end.")?;
    if let Some(program) = browser().filter(|_| !args.no_browser) {
        trireme_task::spawn(open(program, ui.new_link(Entry::Opened)?));
    }
    tokio::join!(ui.relay.avoid_unready_servers(), accept(&listener, &ui));
    Ok(())
}

/// Returns the program that opens addresses; `None` on a machine without a screen.
fn browser() -> Option<String> {
    let variable = |name: &str| std::env::var(name).ok().filter(|value| !value.is_empty());
    let screen = variable("DISPLAY").or_else(|| variable("WAYLAND_DISPLAY"));
    variable("BROWSER").or_else(|| screen.map(|_| "xdg-open".to_owned()))
}

async fn open(program: String, link: String) {
    let mut command = tokio::process::Command::new(&program);
    command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null());
    // In a group of its own, the browser survives Ctrl-C.
    let ended = command.arg(link).process_group(0).status().await;
    if !ended.is_ok_and(|status| status.success()) {
        warn(format!("{program} did not open a browser; open the address above"));
    }
}

async fn accept(listener: &TcpListener, ui: &Arc<Ui>) {
    loop {
        match listener.accept().await {
            Ok((stream, client)) => drop(trireme_task::spawn(serve(stream, client, Arc::clone(ui)))),
            // Another user can use up the file descriptors for a while.
            Err(_) => tokio::time::sleep(UI_ACCEPT_PAUSE).await,
        }
    }
}

async fn serve(stream: TcpStream, client: SocketAddr, ui: Arc<Ui>) {
    let _ = stream.set_nodelay(true);
    let respond = service_fn(move |request| {
        let ui = Arc::clone(&ui);
        async move {
            let response = ui.respond(request, client).await;
            let failed = |error: anyhow::Error| refusal(StatusCode::BAD_GATEWAY, &Failure::of(&error).message);
            Ok::<_, Infallible>(response.unwrap_or_else(failed))
        }
    });
    let mut builder = hyper::server::conn::http1::Builder::new();
    // With a timer, hyper closes connections that send no request.
    builder.timer(TokioTimer::new());
    let connection = builder.serve_connection(TokioIo::new(stream), respond);
    // A browser that closes its connection early is no error.
    let _ = connection.with_upgrades().await;
}

impl Ui {
    fn sessions(&self) -> MutexGuard<'_, Sessions> {
        self.sessions.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns an address with a new code. The code is in the fragment, so that a preview of the link does not use it up.
    fn new_link(&self, entry: Entry) -> Result<String> {
        let code = new_secret()?;
        self.sessions().offer(entry, &code);
        Ok(format!("http://{}/ui/#code={code}", self.address))
    }

    async fn respond(&self, mut request: Request<Incoming>, client: SocketAddr) -> Result<Response<Body>> {
        let path = request.uri().path().to_owned();
        let route = filter::route(request.method(), &path, request.headers());
        let secret = filter::secret(request.headers()).unwrap_or_default();
        let end = self.sessions().end_of(&secret);
        match route {
            Route::Foreign => Ok(refusal(StatusCode::FORBIDDEN, "the request comes from another site")),
            Route::Start => {
                let mut response = json_response(StatusCode::FOUND, &json!({}));
                let page = HeaderValue::from_static("/ui/");
                response.headers_mut().insert(header::LOCATION, page);
                Ok(response)
            }
            Route::SignIn => self.sign_in(&secret, client),
            Route::SignOut => {
                self.sessions().close(&secret);
                Ok(json_response(StatusCode::OK, &json!({})))
            }
            Route::Api if end.is_none() => Ok(refusal(
                StatusCode::UNAUTHORIZED,
                "not signed in; open the last address that `trireme ui` has printed",
            )),
            Route::Api | Route::File => {
                filter::clean_request(request.headers_mut());
                let mut response = self.relay.forward(request, &path, end.unwrap_or_default()).await?;
                filter::clean_response(route, response.headers_mut());
                Ok(response)
            }
        }
    }

    fn sign_in(&self, code: &str, client: SocketAddr) -> Result<Response<Body>> {
        let secret = new_secret()?;
        let is_own = || owner::is_own(client, self.address);
        let used = self.sessions().exchange(code, &secret, is_own);
        let Some(entry) = used else {
            let message = "this address signs in no more; open the last one that `trireme ui` has printed";
            return Ok(refusal(StatusCode::UNAUTHORIZED, message));
        };
        if entry == Entry::Printed {
            // The page works on if no program reads the output.
            let _ = say(format!("Signed in. To sign in again: {}", self.new_link(entry)?));
        }
        Ok(json_response(StatusCode::OK, &json!({"session": secret})))
    }
}

/// Returns an error as an API server does.
fn refusal(code: StatusCode, message: &str) -> Response<Body> {
    let reason = code.canonical_reason().unwrap_or_default().replace(' ', "");
    let status = json!({
        "apiVersion": "v1", "kind": "Status", "status": "Failure",
        "code": code.as_u16(), "reason": reason, "message": message,
    });
    json_response(code, &status)
}

fn json_response(code: StatusCode, content: &Value) -> Response<Body> {
    let mut response = Response::new(body(content.to_string()));
    *response.status_mut() = code;
    let kind = HeaderValue::from_static("application/json");
    response.headers_mut().insert(header::CONTENT_TYPE, kind);
    filter::clean_response(Route::Api, response.headers_mut());
    response
}
