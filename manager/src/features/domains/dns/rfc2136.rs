//! Edits a record by a dynamic update (RFC 2136), signed with TSIG, as BIND and Knot accept it.

use super::{BadSecret, DnsError, Edit, TTL_SECONDS, TxtRecord};
use crate::features::connection::{BoxedError, connect};
use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use domain::base::iana::{Class, Opcode, Rcode};
use domain::base::message_builder::{AdditionalBuilder, QuestionBuilder};
use domain::base::{Message, MessageBuilder, Name, Rtype, ToName as _};
use domain::rdata::Txt;
use domain::rdata::tsig::Time48;
use domain::tsig::{ClientTransaction, Key};
use std::time::Duration;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::time::timeout;
use url::Url;

const PORT_DEFAULT: u16 = 53;
const ANSWER_LIMIT: Duration = Duration::from_secs(10);
const FITS: &str = "the message is small";

type OwnedName = Name<Vec<u8>>;

pub(super) async fn edit(
    server: &str,
    key: &str,
    edit: Edit,
    record: TxtRecord<'_>,
) -> Result<(), DnsError> {
    let key = parse_key(key).ok_or(BadSecret::TsigKey)?;
    let no_zone = || DnsError::NoZone(record.name.to_owned());
    let name: OwnedName = record.name.parse().map_err(|_| no_zone())?;

    let answer = ask(server, &key, begin(Opcode::QUERY, &name).additional()).await?;
    let zone = zone_in(&answer).ok_or_else(no_zone)?;

    // The edits of an update are in the section of authorities. The class NONE removes a record.
    let (class, ttl) = match edit {
        Edit::Add => (Class::IN, TTL_SECONDS),
        Edit::Remove => (Class::NONE, 0),
    };
    let text = Txt::<Vec<u8>>::build_from_slice(record.text.as_bytes()).expect(FITS);
    let mut update = begin(Opcode::UPDATE, &zone).authority();
    update.push((&name, class, ttl, text)).expect(FITS);

    let code = ask(server, &key, update.additional())
        .await?
        .header()
        .rcode();
    if code != Rcode::NOERROR {
        return Err(DnsError::Refused(format!(
            "{code}; the key must be allowed to update {name}"
        )));
    }
    Ok(())
}

/// The form is that of `nsupdate -y`.
fn parse_key(text: &str) -> Option<Key> {
    let (algorithm, name, key) = match text.split(':').collect::<Vec<_>>()[..] {
        [name, key] => ("hmac-sha256", name, key),
        [algorithm, name, key] => (algorithm, name, key),
        _ => return None,
    };

    let key = BASE64_STANDARD.decode(key).ok()?;
    Key::new(
        algorithm.parse().ok()?,
        &key,
        name.parse().ok()?,
        None,
        None,
    )
    .ok()
}

/// An update names its zone in the form of a question for its SOA record.
fn begin(opcode: Opcode, name: &OwnedName) -> QuestionBuilder<Vec<u8>> {
    let mut message = MessageBuilder::new_vec().question();
    message
        .header_mut()
        .set_id(u16::from_be_bytes(runtime::clock::random_bytes()));
    message.header_mut().set_opcode(opcode);
    message.push((name, Rtype::SOA)).expect(FITS);
    message
}

/// A server answers with the SOA record of the zone, even if the name does not exist.
fn zone_in(answer: &Message<Vec<u8>>) -> Option<OwnedName> {
    let mut records = answer
        .answer()
        .ok()?
        .chain(answer.authority().ok()?)
        .flatten();
    Some(
        records
            .find(|it| it.rtype() == Rtype::SOA)?
            .owner()
            .to_name(),
    )
}

async fn ask(
    server: &str,
    key: &Key,
    mut request: AdditionalBuilder<Vec<u8>>,
) -> Result<Message<Vec<u8>>, DnsError> {
    let now = || Time48::from_u64(runtime::clock::wall().0 / 1_000);
    let transaction = ClientTransaction::request(key, &mut request, now()).expect(FITS);

    let answer = timeout(ANSWER_LIMIT, exchange(server, request.finish())).await;
    let mut answer = answer.map_err(BoxedError::from)??;

    let checked = transaction.answer(&mut answer, now());
    checked.map_err(|it| DnsError::Refused(format!("{it}; check the TSIG key, and the clocks")))?;
    Ok(answer)
}

async fn exchange(server: &str, request: Vec<u8>) -> Result<Message<Vec<u8>>, BoxedError> {
    let url = Url::parse(&format!("dns://{server}"))?;
    let mut stream = connect(&url, url.port().unwrap_or(PORT_DEFAULT)).await?;

    stream.write_u16(u16::try_from(request.len())?).await?;
    stream.write_all(&request).await?;

    let mut answer = vec![0; stream.read_u16().await?.into()];
    stream.read_exact(&mut answer).await?;
    Ok(Message::from_octets(answer).map_err(|_| "its answer is too short")?)
}
