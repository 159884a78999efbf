package compare;

import java.util.ArrayList;
import java.util.Comparator;
import java.util.List;

/** The values of the workloads. Their JSON equals that of the Rust types byte for byte. */
public final class Model {
    private Model() { }

    public static final class Person {
        public long id;
        public String name, emailAddress, creditCard, city, state;
        public long dateTime;
        public String extra;
    }

    public static final class Auction {
        public long id;
        public String itemName, description;
        public long initialBid, reserve, dateTime, expires, seller, category;
        public String extra;
    }

    public static final class Bid {
        public long auction, bidder, price;
        public String channel, url;
        public long dateTime;
        public String extra;
    }

    public record Price(long auction, long bidder, long price, long dateTime, String extra) {
        private static final Comparator<Price> RANK = Comparator.comparingLong(Price::price)
            .thenComparingLong(Price::dateTime).thenComparingLong(Price::auction).thenComparingLong(Price::bidder);

        static Price of(Bid bid) {
            return new Price(bid.auction, bid.bidder, bid.price, bid.dateTime, bid.extra);
        }

        static Price inEuros(Bid bid) {
            return new Price(bid.auction, bid.bidder, bid.price * 908 / 1000, bid.dateTime, bid.extra);
        }

        Price higher(Price other) {
            return RANK.compare(other, this) > 0 ? other : this;
        }
    }

    public record Contact(long auction, String name, String city, String state) {
        static Contact of(long auction, Person person) {
            return new Contact(auction, person.name, person.city, person.state);
        }
    }

    public record HotItem(long bids, long auction) {
        HotItem hotter(HotItem other) {
            return other.bids > bids || (other.bids == bids && other.auction > auction) ? other : this;
        }
    }

    public record Seller(String name, long auctions) {
        Seller merge(Seller other) {
            return new Seller(name == null ? other.name : name, auctions + other.auctions);
        }

        boolean newAndSelling() {
            return name != null && auctions > 0;
        }
    }

    public record ExpandedBid(Bid bid, Auction auction) { }

    public static final class Statistics {
        public long count, sum, min, max, latest;

        Statistics add(Bid bid) {
            min = count == 0 ? bid.price : Math.min(min, bid.price);
            max = Math.max(max, bid.price);
            latest = Math.max(latest, bid.dateTime);
            sum += bid.price;
            count++;
            return this;
        }
    }

    public static final class Offer {
        public long auction, price;
        public String url;
    }

    public static final class Visit {
        public List<Offer> offers = new ArrayList<>();

        Visit add(Bid bid) {
            Offer offer = new Offer();
            offer.auction = bid.auction;
            offer.price = bid.price;
            offer.url = bid.url;
            offers.add(offer);
            return this;
        }

        Visit merge(Visit other) {
            offers.addAll(other.offers);
            return this;
        }
    }

    public static final class Payment {
        public long id, cents;
    }

    /** Count, sum and maximum for each horizon. */
    public record Features(long id, long[][] horizons) { }
}
